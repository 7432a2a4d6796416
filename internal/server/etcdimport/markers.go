package etcdimport

import (
	"fmt"
	"slices"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// markers are the rows of etcd's database that have an empty key, each as its key and value, by revision. A restore with
// --bump-revision leaves one, which outlasts compactions. A conversion keeps only its revision, but etcd's hashes cover
// the row, so every comparison with etcd has to add it.
type markers map[state.Revision][]byte

// readMarkers returns the markers of the database.
func (s *source) readMarkers() (markers, error) {
	all := markers{}
	err := s.file.Pairs(etcdfile.KeyBucket, func(key, value []byte) error {
		pair, err := etcdfile.ParsePair(value)
		if err != nil || len(pair.Key) > 0 {
			return err
		}
		at, err := etcdfile.ParseRevision(key)
		all[state.Revision(at.Main)] = slices.Concat(key, value)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", s.database.Name(), err)
	}
	return all, nil
}

// hash returns the hash that etcd has for the converted keys at a revision, after a compaction that lies between the
// view's own and that revision.
func (m markers) hash(v *state.View, revision, compacted state.Revision) (uint32, error) {
	keys, err := v.Keys(0)
	if err != nil {
		return 0, err
	}
	keys.Compacted = compacted
	sum, _, err := keys.HashKVWith(int64(revision), m)
	return sum, err
}
