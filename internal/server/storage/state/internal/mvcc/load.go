package mvcc

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"slices"
	"unsafe"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// Open loads the keys from a table. The caller has read the revision and the compacted
// revision. Values are not cached until they are read.
func Open(rows table.Table, revision, compacted Revision, o Options) (*Store, error) {
	if o.ValueCacheBytes == 0 {
		o.ValueCacheBytes = 256 << 20
	}
	if o.HistoryCacheBytes == 0 {
		o.HistoryCacheBytes = 64 << 20
	}
	s := &Store{
		rows: rows, options: o,
		removed: o.Metrics.Counter("etcd_debugging_mvcc_db_compaction_keys_total", "Versions removed by compaction."),

		valueHits:     o.Metrics.Counter("kvorum_value_cache_hits_total", "Values that reads found in memory."),
		valueMisses:   o.Metrics.Counter("kvorum_value_cache_misses_total", "Values that reads loaded from the storage engine."),
		historyHits:   o.Metrics.Counter("kvorum_history_cache_hits_total", "Lookups that found the key index of an older revision."),
		historyMisses: o.Metrics.Counter("kvorum_history_cache_misses_total", "Lookups that did not find the key index of an older revision."),
	}
	s.index.seed, s.pages.seed = maphash.MakeSeed(), maphash.MakeSeed()
	s.writer.revision, s.writer.compacted, s.writer.exactSince = revision, compacted, revision
	if err := s.readSwept(); err != nil {
		return nil, err
	}

	l := loader{store: s}
	var failed error
	err := rows.ScanHeads(appendRowKey(nil, Position{}), func(key, head []byte, size int) bool {
		failed = l.add(key, head, size)
		return failed == nil
	})
	if err == nil {
		err = failed
	}
	if err != nil {
		return nil, err
	}
	l.finish()
	return s, nil
}

func (s *Store) readSwept() error {
	swept, err := Swept(s.rows)
	s.swept.Store(int64(swept))
	s.floor.Store(int64(swept))
	return err
}

// Swept returns the compacted revision of the last sweep of a table that has finished.
func Swept(rows table.Reader) (Revision, error) {
	value, found, err := rows.Get(sweptKey)
	switch {
	case err != nil || !found:
		return NeverCompacted, err
	case len(value) != 8:
		return NeverCompacted, fmt.Errorf("mvcc: damaged position of the sweep: %x", value)
	}
	return Revision(binary.BigEndian.Uint64(value)), nil
}

type loader struct {
	store   *Store
	records []*record
}

// add adds a row whose value has size bytes, of which head is what Head asks for, or more.
func (l *loader) add(key, head []byte, size int) error {
	s := l.store
	r, err := parseRow(key, head)
	if err != nil {
		return err
	}
	f, err := parsePair(r.pair)
	if err != nil {
		return fmt.Errorf("%w at revision %d", err, r.at.Main)
	}
	if r.at.Main > s.writer.revision || f.mod != r.at.Main || r.deleted != (f.number == 0) {
		return fmt.Errorf("%w at revision %d of %d", errRow, r.at.Main, s.writer.revision)
	}
	rec := s.index.find(f.key)
	var v *version
	if rec == nil {
		rec, v = newRecord(f.key, r.at, f.meta, string(r.note))
		s.index.insert(rec)
		l.records = append(l.records, rec)
	} else {
		v = newVersion(r.at, f.meta, string(r.note))
		s.undo.push(rec, v, false)
	}
	v.single = r.single
	v.size, v.metaSize = uint32(size-len(head)+len(r.pair)), uint32(f.metaSize)
	s.bytes.Add(v.bytes())
	return nil
}

func (l *loader) finish() {
	w := &l.store.writer
	sortRecords(l.records)
	w.tree.build(l.records, (*record).exists)
	for _, r := range l.records {
		head := r.head.Load()
		l.store.live.Add(liveBytes(head))
		if head.deleted || l.store.undo.hasPrev(head) {
			r.marks.Or(markDirty)
			w.dirty = append(w.dirty, r)
		}
		if lease := head.meta().lease; lease != 0 && l.store.options.Leased != nil {
			l.store.options.Leased(r.key(), lease)
		}
		if note := head.note(); note != "" && !head.deleted && l.store.options.Noted != nil {
			l.store.options.Noted(r.key(), note)
		}
	}
}

// View returns the view of a store before the first Writer begins.
func (s *Store) View() View { return s.view() }

// sortRecords sorts records by key. It compares seven bytes of the keys at a time and copies
// them beside the pointers first, because comparing the strings themselves would cause a
// cache miss at every comparison.
func sortRecords(records []*record) {
	if len(records) == 0 {
		return
	}
	shared := len(records[0].key())
	for _, r := range records {
		n := 0
		for n < min(shared, len(r.key())) && r.key()[n] == records[0].key()[n] {
			n++
		}
		shared = n
	}
	all := make([]sortable, len(records))
	for i, r := range records {
		all[i].record = r
	}
	sortFrom(all, shared)
	for i := range all {
		records[i] = all[i].record
	}
}

type sortable struct {
	chunk  uint64
	record *record
}

// sortFrom sorts records whose keys have the first depth bytes in common.
func sortFrom(all []sortable, depth int) {
	for i := range all {
		all[i].chunk = chunk(all[i].record.key(), depth)
	}
	slices.SortFunc(all, func(a, b sortable) int { return cmp.Compare(a.chunk, b.chunk) })
	for len(all) > 0 {
		n := 1
		for n < len(all) && all[n].chunk == all[0].chunk {
			n++
		}
		if n > 1 {
			sortFrom(all[:n], depth+7)
		}
		all = all[n:]
	}
}

// chunk returns up to seven bytes of a key from depth on, and in the lowest byte their number,
// so that a key is sorted before longer keys that begin with it.
func chunk(key string, depth int) uint64 {
	rest := key[depth:]
	var c uint64
	if len(rest) >= 8 {
		b := unsafe.Slice(unsafe.StringData(rest), 8)
		c = binary.BigEndian.Uint64(b) &^ 0xff
	} else {
		for i := range min(7, len(rest)) {
			c |= uint64(rest[i]) << (56 - 8*i)
		}
	}
	return c | uint64(min(len(rest), 8))
}
