// Package requests stores the records of requests that had an ID. It does not interpret them.
//
// The records form one sequence of bytes, which grows at its end and is truncated at its start. Each is encoded as
//
//	key 8 | length of the value uvarint | value
//
// The records of one entry share a row, whose key contains their offset in the sequence.
package requests

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"sort"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// The bounds of the sequence (R5). They are part of the format.
const (
	bytesMax = 8 << 20

	// truncateBytes is the minimum that is dropped beyond bytesMax, because each range deletion slows the table down.
	truncateBytes = bytesMax / 64
)

// Full reports whether a sequence of some length has reached its bound. Seal drops whole rows, so it may fall somewhat
// short of that.
func Full(length uint64) bool { return length > bytesMax-4*truncateBytes }

// startKey is the row that contains the offset of the oldest record.
var startKey = []byte{table.Requests}

func rowKey(offset uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{table.Requests}, offset)
}

var errDamaged = errors.New("state: damaged records of request IDs")

// Rows receives the changes of the table.
type Rows interface {
	Set(key, value []byte)
	DeleteRange(from, to []byte)
}

type row struct {
	offset  uint64
	records []byte
}

// Log holds all records in memory. Any goroutine may call Has; the other methods belong to the apply loop.
type Log struct {
	rows []row // oldest first
	open row   // the records of the current entry

	mu      sync.Mutex        // held by Has, and while offsets changes
	offsets map[uint64]uint64 // by key
}

// Load reads the records of a table.
func Load(t table.Reader) (*Log, error) {
	l := &Log{offsets: map[uint64]uint64{}}
	start, found, err := t.Get(startKey)
	switch {
	case err != nil:
		return nil, err
	case found && len(start) != 8:
		return nil, errDamaged
	case found:
		l.open.offset = binary.BigEndian.Uint64(start)
	}
	var damaged error
	err = t.Scan(rowKey(l.open.offset), []byte{table.Requests + 1}, func(key, records []byte) bool {
		damaged = l.loadRow(key[1:], records)
		return damaged == nil
	})
	return l, cmp.Or(err, damaged)
}

func (l *Log) loadRow(offset, records []byte) error {
	if len(offset) != 8 {
		return errDamaged
	}
	l.open.offset = binary.BigEndian.Uint64(offset)
	for len(records) > 0 {
		key, value, size := parse(records)
		if size == 0 {
			return errDamaged
		}
		l.Add(key, value)
		records = records[size:]
	}
	l.closeRow()
	return nil
}

// parse decodes the first record in b. The size is 0 if it is incomplete.
func parse(b []byte) (key uint64, value []byte, size int) {
	if len(b) < 8 {
		return 0, nil, 0
	}
	value, n := protowire.ConsumeBytes(b[8:])
	if n < 0 {
		return 0, nil, 0
	}
	return binary.BigEndian.Uint64(b), value, 8 + n
}

// Bounds returns the offset of the oldest record, and the offset that follows the last sealed one.
func (l *Log) Bounds() (start, end uint64) {
	if len(l.rows) == 0 {
		return l.open.offset, l.open.offset
	}
	return l.rows[0].offset, l.open.offset
}

// Has reports whether a key has a record.
func (l *Log) Has(key uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, found := l.offsets[key]
	return found
}

// Find returns the value of a record. It is valid until the next change.
func (l *Log) Find(key uint64) (value []byte, found bool) {
	offset, found := l.offsets[key]
	if !found {
		return nil, false
	}
	r := l.open
	if offset < r.offset {
		r = l.rows[l.rowsBefore(offset+1)-1]
	}
	_, value, _ = parse(r.records[offset-r.offset:])
	return value, true
}

// rowsBefore counts the rows that begin before an offset.
func (l *Log) rowsBefore(offset uint64) int {
	return sort.Search(len(l.rows), func(i int) bool { return l.rows[i].offset >= offset })
}

// Add appends a record for a key that has none. It copies the value.
func (l *Log) Add(key uint64, value []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.offsets[key] = l.open.offset + uint64(len(l.open.records))
	l.open.records = protowire.AppendBytes(binary.BigEndian.AppendUint64(l.open.records, key), value)
}

// Seal writes the records of the current entry, and drops the oldest ones beyond bytesMax.
func (l *Log) Seal(rows Rows) {
	if len(l.open.records) == 0 {
		return
	}
	rows.Set(rowKey(l.open.offset), l.open.records)
	l.closeRow()
	if start, end := l.Bounds(); end-start > bytesMax {
		l.Truncate(rows, end-bytesMax+truncateBytes)
	}
}

func (l *Log) closeRow() {
	l.rows = append(l.rows, row{l.open.offset, bytes.Clone(l.open.records)})
	l.open = row{l.open.offset + uint64(len(l.open.records)), l.open.records[:0]}
}

// Truncate drops the rows that begin before an offset.
func (l *Log) Truncate(rows Rows, offset uint64) {
	dropped := l.rows[:l.rowsBefore(offset)]
	if len(dropped) == 0 {
		return
	}
	l.rows = l.rows[len(dropped):]
	start, _ := l.Bounds()
	rows.DeleteRange(rowKey(dropped[0].offset), rowKey(start))
	rows.Set(startKey, binary.BigEndian.AppendUint64(nil, start))

	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range dropped {
		for b := r.records; len(b) > 0; {
			key, _, size := parse(b)
			delete(l.offsets, key)
			b = b[size:]
		}
	}
	clear(dropped)
	if len(l.offsets) == 0 {
		l.rows, l.offsets = nil, map[uint64]uint64{} // a map never shrinks
	}
}
