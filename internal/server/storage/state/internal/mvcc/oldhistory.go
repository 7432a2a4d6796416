package mvcc

import (
	"strings"
	"sync/atomic"
)

// oldHistory remembers how many bytes a compaction at some revision would free. Later writes do not change that amount, and
// sweeps subtract what they remove.
type oldHistory struct {
	upto, bytes atomic.Int64
}

// load returns the amount. It is too low after a sweep beyond upto, until the next measurement.
func (h *oldHistory) load() int64 { return max(0, h.bytes.Load()) }

// HistoryBytes returns how much of Size a compaction at the newest revision would free.
func (s *Store) HistoryBytes() int64 { return max(0, s.bytes.Load()-s.live.Load()) }

// OldBytes returns how much of Size a compaction at a revision would free, or at a later one for which it was called before. For
// each new revision it costs as much as Freeable.
func (s *Store) OldBytes(upto Revision) int64 { return s.measure(&s.old, "", &s.bytes, upto) }

// MeasureOld is OldBytes for the prefix of a meter that is ready. Meter.OldBytes returns the result.
func (s *Store) MeasureOld(m *Meter, upto Revision) { s.measure(&m.old, m.Prefix, &m.bytes, upto) }

// Freeable returns how much of Size a compaction at a revision would free. It visits every key and each version after that
// revision, in memory and concurrently with the writer. It must not run concurrently with Sweep.
func (s *Store) Freeable(at Revision) int64 { return s.freeable("", &s.bytes, at) }

func (s *Store) measure(h *oldHistory, prefix string, size *atomic.Int64, upto Revision) int64 {
	if int64(upto) > h.upto.Load() {
		h.bytes.Store(s.freeable(prefix, size, upto))
		h.upto.Store(int64(upto))
	}
	return h.load()
}

// freeable subtracts what would remain from the size of a prefix, since the older versions may be far more.
func (s *Store) freeable(prefix string, size *atomic.Int64, at Revision) int64 {
	s.writer.Lock()
	v, freed := s.view(), size.Load()
	s.writer.Unlock()
	ascend(v.root, prefix, func(r *record) bool {
		if !strings.HasPrefix(r.key(), prefix) {
			return false
		}
		x := s.visible(r, v.Revision)
		for ; x != nil && x.main > at; x = s.undo.prev(x) {
			freed -= x.bytes()
		}
		if x != nil && (!x.deleted || x.main == at) {
			freed -= x.bytes()
		}
		return true
	})
	return freed
}
