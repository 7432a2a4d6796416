package archiver

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/storage/etcdsnapshot"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// writer identifies the cluster whose files are saved. When it changes, the archive must be claimed again.
type writer struct {
	history lineage.ID
	id      lineage.ID // see archive.Cluster.Writer
}

// newWriter derives a writer from the latest runs of the members. Each start commits a random token, so two copies of
// a cluster never have the same runs.
func newWriter(history lineage.ID, runs []state.Run) writer {
	if len(runs) == 0 {
		return writer{history: history}
	}
	var tokens []byte
	for _, r := range runs {
		tokens = binary.BigEndian.AppendUint64(tokens, r.Token)
	}
	sum := sha256.Sum256(tokens)
	return writer{history, lineage.ID(sum[:])}
}

func writerOf(s *state.Snapshot) (writer, error) {
	runs, err := s.Runs()
	return newWriter(s.Lineage.ID, runs), err
}

// claimant is a snapshot of a member, with its claim to an archive.
type claimant struct {
	*state.Snapshot
	writer writer
	claim  archive.Claim

	own archive.Backup // changes that this process has saved; may be zero
}

// withClaim calls use with a snapshot of the member and its claim to an archive that was listed before. It returns
// archive.ErrForeign or archive.ErrBehind instead if the member must not write to it.
func withClaim(m Member, all archive.Content, own archive.Backup, use func(claimant) error) (err error) {
	c := claimant{own: own}
	if c.Snapshot, err = m.Snapshot(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if c.writer, err = writerOf(c.Snapshot); err != nil {
		return err
	}
	var failed error
	cluster := archive.Cluster{
		Lineage: c.Lineage, Revision: int64(c.Revision),
		Compare: func(x archive.Backup) (same, known bool) {
			same, known, err := c.compare(x)
			failed = cmp.Or(failed, err)
			return same, known
		},
	}
	if leads(m) { // a follower may lag behind the saved changes, so its files name no writer
		cluster.Writer = c.writer.id
	}
	if c.claim, err = all.Claim(cluster); failed != nil || err != nil {
		return cmp.Or(failed, err)
	}
	return use(c)
}

// compare reports whether the snapshot contains the changes in the file x. known is false if they are compacted.
func (c claimant) compare(x archive.Backup) (same, known bool, err error) {
	switch {
	case x.Revision > int64(c.Revision):
		return false, true, nil
	case x.ID() == c.own.ID() && x.After == c.own.After && x.Hash == c.own.Hash:
		return true, true, nil
	case x.After <= int64(c.Compacted):
		return false, false, nil
	}
	hash, err := etcdsnapshot.HashChanges(c.Snapshot, state.Revision(x.After-1), state.Revision(x.Revision))
	return err == nil && hash == x.Hash, err == nil, err
}
