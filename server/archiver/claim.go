package archiver

import (
	"errors"

	"github.com/kvorum/kvorum/archive"
	"github.com/kvorum/kvorum/backup"
	"github.com/kvorum/kvorum/state"
)

// withClaim calls use with a snapshot of the member and its claim to an archive that was listed before. It returns
// archive.ErrForeign instead if the archive belongs to another cluster.
func withClaim(m Member, all archive.Content, use func(*state.Snapshot, archive.Claim) error) (err error) {
	s, err := m.Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	var failed error
	claim, err := all.Claim(archive.Cluster{
		Lineage: s.Lineage, Revision: int64(s.Revision),
		Compare: func(x archive.Backup) (same, known bool) {
			same, known, failed = compare(s, x)
			return same, known
		},
	})
	if failed != nil {
		return failed
	}
	if err != nil {
		return err
	}
	return use(s, claim)
}

// compare reports whether a snapshot contains saved changes. That is unknown if they are compacted.
func compare(s *state.Snapshot, x archive.Backup) (same, known bool, err error) {
	if x.Revision > int64(s.Revision) || x.After <= int64(s.Compacted) {
		return false, x.Revision > int64(s.Revision), nil
	}
	hash, err := backup.HashChanges(s, state.Revision(x.After-1), state.Revision(x.Revision))
	return err == nil && hash == x.Hash, err == nil, err
}
