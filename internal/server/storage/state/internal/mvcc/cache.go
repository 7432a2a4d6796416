package mvcc

import (
	"fmt"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
	"github.com/kvorum/kvorum/internal/system/ring"
)

// load returns the pair of v from memory or from the table, for a read at a revision.
func (s *Store) load(v *version, at Revision) ([]byte, error) { return s.loadFrom(s.rows, v, at) }

// loadFrom is load with a table or a snapshot of it.
func (s *Store) loadFrom(rows table.Reader, v *version, at Revision) ([]byte, error) {
	if pair := v.cached(); pair != nil {
		s.valueHits.Inc()
		return pair, nil
	}
	row, err := s.readRow(rows, v, at, nil)
	if err != nil {
		return nil, err
	}
	pair := row[v.headBytes():]
	s.cachePair(v, pair)
	return pair, nil
}

// readRow reads the row of v from the table, into buf if it fits.
func (s *Store) readRow(rows table.Reader, v *version, at Revision, buf []byte) ([]byte, error) {
	s.valueMisses.Inc()
	var key [rowKeyBytes]byte
	row, found, err := rows.ReadWritten(appendRowKey(key[:0], v.at()), buf)
	if err != nil {
		return nil, fmt.Errorf("mvcc: read revision %d: %w", v.main, err)
	}
	if !found || len(row) != v.headBytes()+int(v.size) {
		if Revision(s.floor.Load()) > at {
			return nil, ErrOvertaken
		}
		return nil, fmt.Errorf("mvcc: read revision %d: %w", v.main, errRow)
	}
	return row, nil
}

// largePairBytes is the size from which a pair shares its block with at most one other. Reading it from the table then
// costs about as much as sending it.
const largePairBytes = 2 << 10

// rangeReader reads the pairs of a range one after the other.
type rangeReader struct {
	at       Revision
	keysOnly bool

	// bulk leaves large pairs out of the cache, and reads them into buf. A list of all objects of Kubernetes would
	// otherwise allocate gigabytes, and evict the values that are in use.
	bulk bool
	buf  []byte
}

// read returns the pair of a hit. If bulk is set, it is valid until the next call.
func (r *rangeReader) read(s *Store, rows table.Reader, h hit) (_ []byte, err error) {
	switch v := h.version; {
	case r.keysOnly:
	case v.size < largePairBytes:
		if err := s.prefetch(rows, h); err != nil {
			return nil, err
		}
	case r.bulk && v.cached() == nil:
		if r.buf, err = s.readRow(rows, v, r.at, r.buf); err != nil {
			return nil, err
		}
		return r.buf[v.headBytes():], nil
	}
	return s.respond(rows, h, r.at, r.keysOnly)
}

// cachePair caches the pair of v, unless the cache is full or v is retired. The cache may exceed its limit slightly
// until the writer calls evict.
func (s *Store) cachePair(v *version, pair []byte) {
	if s.cachedBytes.Load() <= s.options.ValueCacheBytes && v.pair.CompareAndSwap(nil, &pair[0]) {
		s.cachedBytes.Add(int64(v.size))
	}
}

// prefetch caches small current pairs from the row of a hit on, unless its own is cached or has been
// replaced. A range that misses the cache once usually misses it again, and reading one row costs
// about as much as reading the whole block.
func (s *Store) prefetch(rows table.Reader, h hit) error {
	const most, mostBytes = 128, 32 << 10
	v := h.version
	if v.cached() != nil || h.record.head.Load() != v || s.cachedBytes.Load() > s.options.ValueCacheBytes/2 {
		return nil // more would evict pairs that clients have read
	}
	n, size := 0, 0
	from := appendRowKey(nil, v.at())
	return rows.Scan(from, []byte{table.History + 1}, func(key, value []byte) bool {
		n, size = n+1, size+len(value)
		more := n < most && size < mostBytes
		row, err := parseRow(key, value)
		if err != nil || row.deleted || len(row.pair) >= largePairBytes {
			return err == nil && more // a read of the damaged row itself will return the error
		}
		if f, err := parsePair(row.pair); err == nil {
			if r := s.index.find(f.key); r != nil {
				if head := r.head.Load(); head.at() == row.at && head.cached() == nil {
					s.cachePair(head, append(make([]byte, 0, len(row.pair)), row.pair...))
				}
			}
		}
		return more
	})
}

// dropPair drops the pair of v from memory. The caller holds the writer's lock.
func (s *Store) dropPair(v *version) {
	if v.cached() != nil {
		v.pair.Store(nil)
		s.cachedBytes.Add(-int64(v.size))
	}
}

// retire drops the pair of v from memory, and prevents readers from caching it again.
func (s *Store) retire(v *version) {
	if p := v.pair.Swap(retired); p != nil && p != retired {
		s.cachedBytes.Add(-int64(v.size))
	}
}

// These limit the recent writes that stay in memory although they have not been read. Most first reads come soon or
// never. The number matters for small values, because the garbage collector visits each of them.
const (
	recentBytes    = 32 << 20
	recentVersions = 7000
)

// recent is a queue of the last writes, in a ring buffer.
type recent struct {
	writes ring.Queue[recentWrite]
	bytes  int64
}

type recentWrite struct {
	record  *record
	version *version
	before  *version // nil if the key did not exist
}

func (x recentWrite) bytes() int64 {
	if x.before == nil {
		return int64(x.version.size)
	}
	return int64(x.version.size) + int64(x.before.size)
}

func (q *recent) push(x recentWrite) {
	q.writes.Push(x)
	q.bytes += x.bytes()
}

func (q *recent) pop() recentWrite {
	x := q.writes.Pop()
	q.bytes -= x.bytes()
	return x
}

// dropUnread shortens the queue of recent writes to its limit.
func (s *Store) dropUnread() {
	q := &s.writer.recent
	for q.writes.Len() > recentVersions || q.bytes > min(recentBytes, s.options.ValueCacheBytes/4) {
		s.popRecent()
	}
}

// popRecent removes the oldest write from the queue. It drops the pair that the write has replaced, and the write's own
// pair unless that is current and was read. All pairs in the queue are committed, so they can be loaded from the table.
func (s *Store) popRecent() {
	x := s.writer.recent.pop()
	if x.before != nil {
		s.retire(x.before)
	}
	s.undo.releaseBefore(x.version.links().prev)
	if x.version.deleted || x.record.head.Load() != x.version || x.record.marks.Load()&markRead == 0 {
		s.dropPair(x.version)
	}
}

// DropRecent frees what is in memory only because it was written recently, up to a revision: pairs
// that were not read, and replaced roots. It does not change the result of any read.
func (s *Store) DropRecent(upto Revision) {
	for s.dropSomeRecent(upto) {
	}
}

// dropSomeRecent is a step of DropRecent, which is short because the writer waits for it. It reports
// whether there may be more to do.
func (s *Store) dropSomeRecent(upto Revision) (more bool) {
	const most = 512
	s.writer.Lock()
	defer s.writer.Unlock()
	q := &s.writer.recent.writes
	for n := 0; q.Len() > 0 && q.At(0).version.main <= upto; n++ {
		if n == most {
			return true
		}
		s.popRecent()
	}
	q.Shrink()
	s.oldRoots.drop(upto)
	return false
}

// evict drops pairs from the cache while it exceeds its limit. It uses the CLOCK algorithm: it cycles through the keys
// in order, and drops pairs that were not read since its last visit. Each call does a limited number of steps.
func (s *Store) evict() {
	const steps = 512
	low := s.options.ValueCacheBytes - s.options.ValueCacheBytes/16
	if s.cachedBytes.Load() <= s.options.ValueCacheBytes || s.writer.tree.root == nil {
		return
	}
	n := 0
	end := ascend(s.writer.tree.root, s.writer.evictFrom, func(r *record) bool {
		if n == steps || s.cachedBytes.Load() <= low {
			s.writer.evictFrom = r.key()
			return false
		}
		n++
		if r.marks.Load()&markRead != 0 {
			r.marks.And(^uint32(markRead))
		} else {
			s.dropPair(r.head.Load())
		}
		return true
	})
	if end {
		s.writer.evictFrom = ""
	}
}
