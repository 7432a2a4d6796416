package mvcc

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// sweep removes compacted versions. It visits the dirty records, which the writer has listed,
// cuts their chains of versions, and then deletes the rows of the removed versions. It runs
// concurrently with the writer. It takes the writer's lock only to unlink deleted keys and to
// return records to the list, a few at a time, and to trim the undo log.
//
// Rows are deleted in order, so the older versions of a key are deleted before the deletion
// that hides them. Otherwise a key could exist again after a crash.
type sweep struct {
	target  Revision   // compacted revision; 0 between sweeps
	work    []*record  // records that remain to be visited
	visited []visited  // records that await finishVisited
	cut     []cutChain // removed versions that await collectRows
	rows    []sweptRow // rows to delete once all are collected
	sorted  bool       // all rows are collected and sorted
}

type visited struct {
	record    *record
	tombstone *version // a deletion below the target that can be removed, or nil
}

// cutChain is the removed versions of one key.
type cutChain struct {
	newest *version
	meter  *Meter // the meter that counts these versions, or nil
}

type sweptRow struct {
	at     Position
	bytes  uint32
	single bool
}

// visitedMax is the number of records that finishVisited handles at a time. It limits how
// long the writer waits.
const visitedMax = 32

var sweptKey = []byte{table.Local, 's'}

// Sweep removes versions that are compacted. It visits about budget records and rows, and
// reports whether there is more to do. The compaction must be committed.
func (s *Store) Sweep(compacted Revision, budget int) (more bool, err error) {
	sw := &s.sweep
	if sw.target == 0 {
		if compacted <= s.Swept() {
			s.writer.Lock()
			s.evict()
			s.writer.Unlock()
			return false, nil
		}
		sw.target = compacted
		// The floor is raised before versions are removed, and readers check it after
		// reading. So a reader that has missed a version sees the new floor.
		s.floor.Store(int64(compacted))
		s.writer.Lock()
		sw.work, s.writer.dirty = s.writer.dirty, nil
		s.writer.Unlock()
		sw.rows = make([]sweptRow, 0, len(sw.work))
	}

	for budget > 0 && !sw.sorted {
		switch {
		case len(sw.cut) > 0:
			budget -= s.collectRows(budget)
		case len(sw.visited) >= visitedMax || (len(sw.work) == 0 && len(sw.visited) > 0):
			s.finishVisited()
		case len(sw.work) > 0:
			last := len(sw.work) - 1
			r := sw.work[last]
			sw.work[last] = nil
			sw.work = sw.work[:last]
			s.visit(r)
			budget--
		default:
			s.writer.Lock()
			s.undo.trim()
			s.writer.Unlock()
			slices.SortFunc(sw.rows, func(a, b sweptRow) int { return a.at.compare(b.at) })
			sw.sorted = true
		}
	}
	if !sw.sorted {
		return true, nil
	}
	if err := s.deleteRows(budget); err != nil {
		return false, fmt.Errorf("mvcc: sweep: %w", err)
	}
	return s.Swept() < compacted, nil // there may have been another compaction since this sweep began
}

// visit removes the versions of a record that are older than the one visible at the target.
func (s *Store) visit(r *record) {
	sw := &s.sweep
	v := s.visible(r, sw.target)
	seen := visited{record: r}
	switch {
	case v == nil:
	case v.deleted && v.main < sw.target:
		seen.tombstone = v // removed by finishVisited, since the writer may be putting the key again
	default:
		// A watch may start at the compacted revision, so all its events remain.
		for v.main == sw.target {
			p := s.undo.prev(v)
			if p == nil || p.main != sw.target {
				break
			}
			v = p
		}
		if rest := s.undo.cut(v); rest != nil {
			sw.cut = append(sw.cut, cutChain{rest, s.meterOf(r)})
		}
	}
	sw.visited = append(sw.visited, seen)
}

// finishVisited removes deleted keys from the tree and the index, and returns records that still have
// several versions to the writer's list.
func (s *Store) finishVisited() {
	sw := &s.sweep
	w := &s.writer
	w.Lock()
	defer w.Unlock()
	w.tree.begin()
	for _, seen := range sw.visited {
		r := seen.record
		if seen.tombstone != nil {
			sw.cut = append(sw.cut, cutChain{seen.tombstone, s.meterOf(r)})
			head := r.head.Load()
			if head == seen.tombstone {
				s.index.remove(r)
				w.tree.remove(r.key())
				continue
			}
			s.undo.remove(s.undo.search(head, seen.tombstone.main))
		}
		if head := r.head.Load(); head.deleted || s.undo.hasPrev(head) {
			w.dirty = append(w.dirty, r)
		} else {
			r.marks.And(^uint32(markDirty))
		}
	}
	clear(sw.visited)
	sw.visited = sw.visited[:0]
}

// collectRows adds the rows of removed versions to the list of rows to delete.
func (s *Store) collectRows(budget int) int {
	sw := &s.sweep
	last := len(sw.cut) - 1
	v, meter := sw.cut[last].newest, sw.cut[last].meter
	n := 0
	for ; v != nil && n < budget; n++ {
		sw.rows = append(sw.rows, sweptRow{v.at(), uint32(v.bytes()), v.single})
		if meter != nil {
			meter.bytes.Add(-v.bytes())
			meter.old.bytes.Add(-v.bytes())
		}
		v = s.undo.cut(v)
	}
	sw.cut[last].newest = v
	if v == nil {
		sw.cut = sw.cut[:last]
	}
	return n
}

// deleteRows deletes about budget rows. Many consecutive rows are deleted by one range
// deletion. Few are deleted one by one, because each range deletion makes reads slower.
func (s *Store) deleteRows(budget int) error {
	const many = 64
	sw := &s.sweep
	batch := s.rows.Batch()
	defer batch.Close()

	var bytes int64
	before := len(sw.rows)
	var from, to [rowKeyBytes]byte
	for budget > 0 && len(sw.rows) > 0 {
		n := 1
		for n < len(sw.rows) && follows(sw.rows[n-1], sw.rows[n]) {
			n++
		}
		if n >= many {
			end := sw.rows[n-1].at
			end.Sub++
			batch.DeleteRange(appendRowKey(from[:0], sw.rows[0].at), appendRowKey(to[:0], end))
		}
		for _, r := range sw.rows[:n] {
			if n < many {
				batch.Delete(appendRowKey(from[:0], r.at))
				budget--
			}
			bytes += int64(r.bytes)
		}
		budget--
		sw.rows = sw.rows[n:]
	}
	done := len(sw.rows) == 0
	if done {
		batch.Set(sweptKey, binary.BigEndian.AppendUint64(nil, uint64(sw.target)))
	}
	if err := batch.Commit(); err != nil {
		return err
	}
	s.bytes.Add(-bytes)
	s.old.bytes.Add(-bytes)
	s.removed.Add(uint64(before - len(sw.rows)))
	if done {
		s.swept.Store(int64(sw.target))
		*sw = sweep{}
	}
	return nil
}

// follows reports whether b is the next row after a.
func follows(a, b sweptRow) bool {
	return a.single && b.single && a.at.Main+1 == b.at.Main
}
