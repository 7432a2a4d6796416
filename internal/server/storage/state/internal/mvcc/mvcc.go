// Package mvcc stores keys and their history: on disk as a log of rows ordered by
// revision, and in memory as a record for each key with its versions. DESIGN.md explains
// the data structures.
//
// There is one writer. Readers use a View. They never block, and see one revision, whatever
// the writer, sweeps and eviction do at the same time.
//
// K1: a view never changes. Readers skip newer versions. Older versions exist until they
// are compacted; a read below the compacted revision is refused.
// K2: the result of a read depends only on its revision and the compacted revision. It does
// not depend on how far a sweep is, nor on which values are in memory.
// K3: a version is removed only if the key has a newer one that is not above the compacted
// revision, or if the version is a deletion below the compacted revision.
// K4: a note is stored beside a version and removed with it. It affects nothing else, and
// this package does not decode it.
package mvcc

import (
	"cmp"
	"errors"
)

// Revision is a position in the history of the keys. It starts at 1.
type Revision int64

// Position is the place of one change in the history. A transaction makes several changes
// at one revision.
type Position struct {
	Main Revision
	Sub  int32
}

// NeverCompacted is the compacted revision before the first compaction.
const NeverCompacted Revision = -1

func (p Position) compare(q Position) int {
	return cmp.Or(cmp.Compare(p.Main, q.Main), cmp.Compare(p.Sub, q.Sub))
}

// Event is one change of one key. The caller may keep its bytes, but must not change them.
type Event struct {
	Revision Revision
	Sub      int32 // order within the revision
	Deleted  bool
	Key      []byte
	Pair     []byte // encoded mvccpb.KeyValue; of a deletion, key and mod_revision only

	// Before is the position of the pair that was replaced, or zero if the key did not
	// exist. Previous is that pair if it was in memory; otherwise View.Previous reads it.
	Before   Position
	Previous []byte
}

// Record is one change with all that the history stores of it.
type Record struct {
	Revision Revision
	Sub      int32 // order within the revision
	Key      []byte
	Value    []byte
	Create   Revision // revision at which the key was created
	Version  int64    // counts from 1; 0 is a deletion, which has no value, create revision and lease
	Lease    int64
	Note     []byte // see K4
}

// Deleted reports whether the change is a deletion.
func (r *Record) Deleted() bool { return r.Version == 0 }

// ErrOvertaken is returned if a newer compaction was swept during or before a read, so that
// versions of the view are missing. If the request named a revision, it is compacted now.
// Otherwise the caller repeats the read with a newer view.
var ErrOvertaken = errors.New("mvcc: view overtaken by compaction")

func must(ok bool, invariant string) {
	if !ok {
		panic("mvcc: broken invariant: " + invariant)
	}
}
