package etcdimport

import (
	"cmp"
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// hashingEtcd responds to requests for hashes as etcd 3.4 does, and counts how often it reads its database.
type hashingEtcd struct {
	revision, compacted int64
	hashes              int
}

func (e *hashingEtcd) hash(ctx context.Context, want keyHash) (keyHash, error) {
	if want.Revision != 0 && (want.Revision <= e.compacted || want.Revision > e.revision) {
		<-ctx.Done()
		return keyHash{}, ctx.Err()
	}
	e.hashes++
	at := cmp.Or(want.Revision, e.revision)
	return keyHash{at, e.compacted, uint32(100*at + e.compacted)}, nil
}

func TestCompare_HashesEachMemberOnce(t *testing.T) {
	for name, c := range map[string]struct {
		compacted int64 // of this member, which is at revision 10
		other     hashingEtcd
		revision  int64
		err       error
	}{
		"ahead":                    {3, hashingEtcd{revision: 20, compacted: 3}, 10, nil},
		"behind":                   {3, hashingEtcd{revision: 8, compacted: 3}, 8, nil},
		"compacted since":          {3, hashingEtcd{revision: 20, compacted: 9}, 10, nil},
		"compacted past":           {3, hashingEtcd{revision: 20, compacted: 11}, 0, errIncomparable},
		"compacted and idle":       {10, hashingEtcd{revision: 10, compacted: 10}, 10, nil},
		"compacted and written":    {10, hashingEtcd{revision: 11, compacted: 10}, 0, errCompactedAtNewest},
		"compacted after the stop": {3, hashingEtcd{revision: 11, compacted: 10}, 0, errCompactedAtNewest},
	} {
		synctest.Test(t, func(t *testing.T) {
			rehearsed := func(_ context.Context, want keyHash) (keyHash, error) {
				at, compacted := cmp.Or(want.Revision, 10), max(want.Compacted, c.compacted)
				return keyHash{at, compacted, uint32(100*at + compacted)}, nil
			}
			got, err := comparer{own: rehearsed, serving: true, timeout: time.Minute}.compare(t.Context(), c.other.hash)
			if !errors.Is(err, c.err) || got.Revision != c.revision || got.Equal != (err == nil) || c.other.hashes != 1 {
				t.Errorf("%s: got %+v, %v after %d hashes", name, got, err, c.other.hashes)
			}
		})
	}
}
