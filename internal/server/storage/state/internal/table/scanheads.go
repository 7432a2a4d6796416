package table

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/kvorum/kvorum/internal/server/storage/rowfile"
)

// headsReader reads the heads of one file.
type headsReader struct {
	rest []byte

	// The current row.
	key, head []byte
	size      int
	deleted   bool
}

// next reads the next row, and reports whether there is one.
func (r *headsReader) next() bool {
	if len(r.rest) == 0 {
		return false
	}
	size, n := binary.Uvarint(r.rest)
	r.rest = r.rest[n:]
	r.size, r.deleted = int(size)-1, size == 0
	r.key, r.head = r.bytes(), r.bytes()
	return true
}

func (r *headsReader) bytes() []byte {
	length, n := binary.Uvarint(r.rest)
	end := n + int(length)
	b := r.rest[n:end:end]
	r.rest = r.rest[end:]
	return b
}

// ScanHeads merges the heads of all files. Since each row is written only once, a deletion concerns
// every row that it covers.
func (t *disk) ScanHeads(from []byte, visit func(key, head []byte, size int) bool) error {
	if err := t.acquire(); err != nil {
		return err
	}
	defer t.release()
	if t.changed.Load() { // the rows are in files only after a flush
		if err := t.db.Flush(); err != nil {
			return fmt.Errorf("table: flush: %w", err)
		}
		t.changed.Store(false) // there are no concurrent writers
	}
	tables, unpin, err := t.pinned()
	if err != nil {
		return readError("list files", err)
	}
	defer unpin()
	if err := t.cleanHeads(tables); err != nil {
		return err
	}
	tables = slices.DeleteFunc(tables, func(info pebble.SSTableInfo) bool { return !t.split(info.TableInfo) })
	if t.opts.Head == nil || slices.ContainsFunc(tables, func(info pebble.SSTableInfo) bool { return info.Virtual }) {
		return scan(t.db, from, []byte{0xff}, func(key, value []byte) bool { return visit(key, value, len(value)) })
	}
	slices.SortFunc(tables, byFirstKey)
	m := headsMerger{table: t, from: from, files: tables}
	if err := m.run(visit); err != nil {
		return fmt.Errorf("table: scan: %w", err)
	}
	return nil
}

// pinned returns the files of the table. Pebble keeps them until unpin is called.
func (t *disk) pinned() (tables []pebble.SSTableInfo, unpin func(), err error) {
	names := func(tables []pebble.SSTableInfo) (all []string) {
		for _, info := range tables {
			all = append(all, fileName(info.FileNum))
		}
		return all
	}
	list := func() ([]pebble.SSTableInfo, error) {
		levels, err := t.db.SSTables(pebble.WithProperties())
		return slices.Concat(levels...), err
	}
	for before, err := list(); ; before = tables {
		if err != nil {
			return nil, nil, err
		}
		pin, err := t.db.NewIter(nil)
		if err != nil {
			return nil, nil, err
		}
		unpin = func() { _ = pin.Close() } // it has read nothing
		if tables, err = list(); err == nil && slices.Equal(names(before), names(tables)) {
			return tables, unpin, nil // the iterator was created in between, so it has the same files
		}
		unpin()
		if err != nil {
			return nil, nil, err
		}
	}
}

type headsMerger struct {
	table   *disk
	from    []byte
	files   []pebble.SSTableInfo // not opened yet, ordered by first key
	open    []*headsReader       // each at its next row
	deleted []keyRange           // in order and without overlaps
}

type keyRange struct{ from, to []byte }

func (m *headsMerger) run(visit func(key, head []byte, size int) bool) error {
	if err := m.findDeleted(); err != nil {
		return err
	}
	for {
		first, err := m.first()
		if err != nil || first == nil {
			return err
		}
		row := *first
		m.skip(&row)
		for len(m.deleted) > 0 && bytes.Compare(m.deleted[0].to, row.key) <= 0 {
			m.deleted = m.deleted[1:]
		}
		if row.deleted || (len(m.deleted) > 0 && bytes.Compare(m.deleted[0].from, row.key) <= 0) {
			continue
		}
		if bytes.Compare(row.key, m.from) >= 0 && !visit(row.key, row.head, row.size) {
			return nil
		}
	}
}

// first returns the reader with the lowest key, or nil at the end. It opens the files that may contain
// that key.
func (m *headsMerger) first() (*headsReader, error) {
	var first *headsReader
	for _, r := range m.open {
		if first == nil || bytes.Compare(r.key, first.key) < 0 {
			first = r
		}
	}
	for len(m.files) > 0 && (first == nil || bytes.Compare(m.files[0].Smallest.UserKey, first.key) <= 0) {
		info := m.files[0].TableInfo
		m.files = m.files[1:]
		rows, found := m.table.loadHeads(info)
		if !found {
			var err error
			if rows, err = m.table.makeHeads(info, false); err != nil {
				return nil, err
			}
		}
		if r := (&headsReader{rest: rows}); r.next() {
			m.open = append(m.open, r)
			if first == nil || bytes.Compare(r.key, first.key) < 0 {
				first = r
			}
		}
	}
	return first, nil
}

// skip advances all readers past a row. It marks the row as deleted if one of them says so.
func (m *headsMerger) skip(row *headsReader) {
	m.open = slices.DeleteFunc(m.open, func(r *headsReader) bool {
		for bytes.Equal(r.key, row.key) {
			row.deleted = row.deleted || r.deleted
			if !r.next() {
				return true
			}
		}
		return false
	})
}

// findDeleted collects the ranges that files delete.
func (m *headsMerger) findDeleted() error {
	var all []keyRange
	for _, info := range m.files {
		if info.Properties.NumRangeDeletions == 0 {
			continue
		}
		f, err := rowfile.Open(m.table.opts.FS, m.table.path(fileName(info.FileNum)))
		if err != nil {
			return err
		}
		err = f.Deleted(func(from, to []byte) { all = append(all, keyRange{bytes.Clone(from), bytes.Clone(to)}) })
		if err = cmp.Or(err, f.Close()); err != nil {
			return err
		}
	}
	slices.SortFunc(all, func(a, b keyRange) int { return bytes.Compare(a.from, b.from) })
	for _, r := range all {
		if last := len(m.deleted) - 1; last >= 0 && bytes.Compare(r.from, m.deleted[last].to) <= 0 {
			if bytes.Compare(r.to, m.deleted[last].to) > 0 {
				m.deleted[last].to = r.to
			}
			continue
		}
		m.deleted = append(m.deleted, r)
	}
	return nil
}
