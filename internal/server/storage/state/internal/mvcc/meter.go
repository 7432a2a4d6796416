package mvcc

import (
	"slices"
	"strings"
	"sync/atomic"
)

// Usage is what the keys with some prefix occupy. Sizes are those of rows, as in Store.Size.
type Usage struct {
	Keys         int64 // number of live keys
	Bytes        int64 // size of all stored versions
	HistoryBytes int64 // the part of Bytes that a compaction can free
}

// Meter keeps the size of the keys with a prefix up to date. It is idle until Store.Start has counted the
// existing versions, so that neither Open nor a batch has to wait for that. From then on the writer adds the
// versions that it writes, and sweeps subtract those that they remove.
type Meter struct {
	Prefix string

	running     atomic.Bool // the writer and sweeps update the sizes
	ready       atomic.Bool // the sizes include the versions from before that
	bytes, live atomic.Int64
	old         oldHistory
}

// Ready reports whether the meter has been started.
func (m *Meter) Ready() bool { return m.ready.Load() }

// Meters are sorted by prefix. No prefix begins with another.
type Meters []*Meter

// Find returns the index of the meter whose prefix a key begins with, or -1.
func (ms Meters) Find(key string) int {
	i, found := slices.BinarySearchFunc(ms, key, func(m *Meter, key string) int { return strings.Compare(m.Prefix, key) })
	if found {
		return i
	}
	if i > 0 && strings.HasPrefix(key, ms[i-1].Prefix) {
		return i - 1
	}
	return -1
}

// SetMeters replaces the meters of the store.
func (s *Store) SetMeters(ms Meters) {
	if len(ms) == 0 {
		s.meters.Store(nil)
	} else {
		s.meters.Store(&ms)
	}
}

// meterOf returns the running meter of a record, or nil.
func (s *Store) meterOf(r *record) *Meter {
	if ms := s.meters.Load(); ms != nil {
		if i := ms.Find(r.key()); i >= 0 && (*ms)[i].running.Load() {
			return (*ms)[i]
		}
	}
	return nil
}

// add counts a new version. before is the one that it replaces, or nil.
func (m *Meter) add(v, before *version) {
	m.bytes.Add(v.bytes())
	m.live.Add(liveBytes(v) - liveBytes(before))
}

func liveBytes(v *version) int64 {
	if v == nil || v.deleted {
		return 0
	}
	return v.bytes()
}

// Start makes a meter ready. It visits every version with the prefix, concurrently with the writer. It must
// not run concurrently with Sweep or with itself.
func (s *Store) Start(m *Meter) {
	if m.Ready() {
		return
	}
	s.writer.Lock()
	v := s.view()
	m.running.Store(true)
	s.writer.Unlock()

	v.sizes(m.Prefix, func(_ string, u Usage) bool {
		m.bytes.Add(u.Bytes)
		m.live.Add(u.Bytes - u.HistoryBytes)
		return true
	})
	m.ready.Store(true)
}

// OldBytes returns the result of the last Store.MeasureOld, without what sweeps have removed since.
func (m *Meter) OldBytes() int64 { return m.old.load() }

// Metered returns the usage of the prefix of a meter that is ready. The sizes may be newer than the view.
func (v View) Metered(m *Meter) Usage {
	u := Usage{Bytes: m.bytes.Load()}
	u.HistoryBytes = max(0, u.Bytes-m.live.Load())
	if v.root != nil {
		u.Keys = int64(rankOf(v.root, prefixEnd(m.Prefix)) - rank(v.root, m.Prefix))
	}
	return u
}

// Sizes calls visit with the usage of each key with a prefix, including deleted keys, in order, until it returns false.
// It reads only memory. Versions that a sweep removes meanwhile may or may not be counted.
func (s *Store) Sizes(prefix string, visit func(key string, u Usage) bool) {
	s.writer.Lock()
	v := s.view() // a published view may still contain keys that a sweep has removed
	s.writer.Unlock()
	v.sizes(prefix, visit)
}

func (v View) sizes(prefix string, visit func(key string, u Usage) bool) {
	ascend(v.root, prefix, func(r *record) bool {
		if !strings.HasPrefix(r.key(), prefix) {
			return false
		}
		var u Usage
		newest := v.store.visible(r, v.Revision)
		for x := newest; x != nil; x = v.store.undo.prev(x) {
			u.Bytes += x.bytes()
		}
		live := liveBytes(newest)
		u.HistoryBytes = u.Bytes - live
		if live > 0 {
			u.Keys = 1
		}
		return visit(r.key(), u)
	})
}

// PutBytes returns the size of the row that a put adds, within a few bytes.
func PutBytes(keyBytes, valueBytes int) int64 {
	const metadata = 16
	return int64(rowKeyBytes + rowHeadBytes + metadata + keyBytes + valueBytes)
}
