package mvcc

import (
	"sync"
	"sync/atomic"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// Options of a Store.
type Options struct {
	ValueCacheBytes   int64 // size of the pairs in memory; default 256 MiB
	HistoryCacheBytes int64 // size of the tree nodes kept for reads of older revisions; default 64 MiB

	// Open calls Leased for each key that is attached to a lease, and Noted for each
	// key with a note, in the order of the keys.
	Leased func(key string, lease int64)
	Noted  func(key, note string)

	Metrics *metric.Registry // default: not exported
}

// Store contains the keys of one member.
type Store struct {
	// Immutable after Open.
	rows    table.Table
	removed *metric.Counter // versions that sweeps have removed

	valueHits, valueMisses, historyHits, historyMisses *metric.Counter

	// Shared without locks.
	index       index
	undo        undoLog
	oldRoots    oldRoots
	pages       pages
	rebuilt     atomic.Pointer[rebuiltRoot] // nil: there is none
	meters      atomic.Pointer[Meters]      // nil: there are none
	floor       atomic.Int64                // versions below this revision may be missing
	cachedBytes atomic.Int64                // size of the pairs in memory
	bytes       atomic.Int64                // size of the rows
	live        atomic.Int64                // size of the rows of current keys
	old         oldHistory
	swept       atomic.Int64 // compacted revision of the last sweep that has finished
	options     Options

	// Protected by the lock. A Writer holds it for a batch, a sweep for short moments.
	writer struct {
		sync.Mutex
		tree       tree
		exactSince Revision // the tree contains the keys that exist since this revision
		revision   Revision
		compacted  Revision
		dirty      []*record // records with several versions or a deletion, for the next sweep
		evictFrom  string    // key at which evict continues
		recent     recent
	}

	sweep sweep // owned by the caller of Sweep
}

// view returns the view of the writer's last revision.
func (s *Store) view() View {
	w := &s.writer
	return View{store: s, root: w.tree.root, exactSince: w.exactSince, Revision: w.revision, Compacted: w.compacted}
}

// Size returns the size of all rows of history.
func (s *Store) Size() int64 { return s.bytes.Load() }

// Swept returns the compacted revision of the last sweep that has finished.
func (s *Store) Swept() Revision { return Revision(s.swept.Load()) }
