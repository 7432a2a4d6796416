package table

import (
	"sync"

	"github.com/tidwall/btree"
)

// Memory is a table without a disk, for tests and the simulation. Batches become durable only
// with Flush, and Crash returns what would remain of them. The same calls always have the same
// result.
type Memory struct {
	mu struct {
		sync.RWMutex
		closed      bool
		rows        btree.Map[string, string]
		durable     btree.Map[string, string]
		unflushed   [][]change // batches committed since the last Flush
		replacement *Memory    // the table that has replaced this one
	}
}

// NewMemory returns an empty table.
func NewMemory() *Memory { return &Memory{} }

// Crash returns the table as it could be after a power loss: what was flushed, and the first
// kept batches that were committed since.
func (m *Memory) Crash(kept int) *Memory {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.replacement != nil {
		return m.mu.replacement.Crash(kept)
	}
	after := NewMemory()
	after.mu.rows = *m.mu.durable.Copy()
	for _, batch := range m.mu.unflushed[:min(kept, len(m.mu.unflushed))] {
		apply(&after.mu.rows, batch)
	}
	after.mu.durable = *after.mu.rows.Copy()
	return after
}

// Unflushed returns the number of batches that a crash may lose.
func (m *Memory) Unflushed() int {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.mu.replacement != nil {
		return m.mu.replacement.Unflushed()
	}
	return len(m.mu.unflushed)
}

// Reopen returns the table as it is after a restart without a crash.
func (m *Memory) Reopen() *Memory { return m.Crash(m.Unflushed()) }

type change struct {
	from, to string // to is set only for a range deletion
	value    string
	kind     changeKind
}

type changeKind byte

const (
	set changeKind = iota
	del
	delRange
)

func apply(rows *btree.Map[string, string], batch []change) {
	for _, c := range batch {
		switch c.kind {
		case set:
			rows.Set(c.from, c.value)
		case del:
			rows.Delete(c.from)
		case delRange:
			var deleted []string
			rows.Ascend(c.from, func(key, _ string) bool {
				if key >= c.to {
					return false
				}
				deleted = append(deleted, key)
				return true
			})
			for _, key := range deleted {
				rows.Delete(key)
			}
		}
	}
}

func (m *Memory) Get(key []byte) ([]byte, bool, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.mu.closed {
		return nil, false, ErrClosed
	}
	value, ok := m.mu.rows.Get(string(key))
	return []byte(value), ok, nil
}

func (m *Memory) ReadWritten(key, _ []byte) ([]byte, bool, error) { return m.Get(key) }

// GetWritten is Get. It remains because package state has released this type.
func (m *Memory) GetWritten(key []byte) ([]byte, bool, error) { return m.Get(key) }

func (m *Memory) Scan(from, to []byte, visit func(key, value []byte) bool) error {
	s, err := m.Snapshot()
	if err != nil {
		return err
	}
	return s.Scan(from, to, visit)
}

func (m *Memory) ScanHeads(from []byte, visit func(key, head []byte, size int) bool) error {
	return m.Scan(from, []byte{0xff}, func(key, value []byte) bool { return visit(key, value, len(value)) })
}

func (m *Memory) Snapshot() (Snapshot, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.closed {
		return nil, ErrClosed
	}
	return memorySnapshot{m.mu.rows.Copy()}, nil
}

type memorySnapshot struct{ rows *btree.Map[string, string] }

func (s memorySnapshot) ReadWritten(key, _ []byte) ([]byte, bool, error) { return s.Get(key) }

func (s memorySnapshot) Get(key []byte) ([]byte, bool, error) {
	value, ok := s.rows.Get(string(key))
	return []byte(value), ok, nil
}

func (s memorySnapshot) Scan(from, to []byte, visit func(key, value []byte) bool) error {
	s.rows.Ascend(string(from), func(key, value string) bool {
		return key < string(to) && visit([]byte(key), []byte(value))
	})
	return nil
}

func (memorySnapshot) Close() error { return nil }

func (m *Memory) Flush() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.closed {
		return ErrClosed
	}
	m.mu.durable = *m.mu.rows.Copy()
	m.mu.unflushed = nil
	return nil
}

func (m *Memory) Compact(Canceler, []byte, []byte) error { return nil }

func (m *Memory) DiskBytes() int64 { return 0 }

func (m *Memory) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.closed = true
	return nil
}

func (m *Memory) Batch() Batch { return &memoryBatch{table: m} }

func (m *Memory) BulkBatch() Batch { return m.Batch() }

type memoryBatch struct {
	table    *Memory
	changes  []change
	reserved struct{ key, value []byte } // the last row of Reserve, which the caller may still fill in
	bytes    int
}

// finishReserved adds the reserved row to the changes. The caller has filled it in.
func (b *memoryBatch) finishReserved() {
	if r := &b.reserved; r.key != nil {
		b.changes = append(b.changes, change{kind: set, from: string(r.key), value: string(r.value)})
		r.key, r.value = nil, nil
	}
}

func (b *memoryBatch) Set(key, value []byte) {
	k, v := b.Reserve(len(key), len(value))
	copy(k, key)
	copy(v, value)
}

func (b *memoryBatch) Reserve(keyBytes, valueBytes int) (key, value []byte) {
	b.finishReserved()
	b.bytes += keyBytes + valueBytes
	b.reserved.key, b.reserved.value = make([]byte, keyBytes), make([]byte, valueBytes)
	return b.reserved.key, b.reserved.value
}

func (b *memoryBatch) Delete(key []byte) {
	b.finishReserved()
	b.bytes += len(key)
	b.changes = append(b.changes, change{kind: del, from: string(key)})
}

func (b *memoryBatch) DeleteRange(from, to []byte) {
	b.finishReserved()
	b.bytes += len(from) + len(to)
	b.changes = append(b.changes, change{kind: delRange, from: string(from), to: string(to)})
}

func (b *memoryBatch) Bytes() int { return b.bytes }

func (b *memoryBatch) Commit() error {
	b.finishReserved()
	m := b.table
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.closed {
		return ErrClosed
	}
	apply(&m.mu.rows, b.changes)
	m.mu.unflushed = append(m.mu.unflushed, b.changes)
	b.changes, b.bytes = nil, 0
	return nil
}

func (b *memoryBatch) Close() {}

func (m *Memory) Stage() (Stage, error) {
	return &memoryStage{Memory: NewMemory(), old: m}, nil
}

type memoryStage struct {
	*Memory
	old *Memory
}

func (s *memoryStage) Install() error {
	if err := s.Flush(); err != nil {
		return err
	}
	s.old.mu.Lock()
	defer s.old.mu.Unlock()
	s.old.mu.replacement = s.Memory
	return nil
}

func (s *memoryStage) Discard() error { return s.Close() }

// Seal keeps the stage in memory, so it does not survive Crash.
func (s *memoryStage) Seal() (Sealed, error) { return sealedMemory{s.Memory}, nil }

// base returns the table itself, also for a stage that embeds it.
func (m *Memory) base() *Memory { return m }

type sealedMemory struct{ rows *Memory }

func (s sealedMemory) Open(current Table) (Stage, error) {
	return &memoryStage{Memory: s.rows, old: current.(interface{ base() *Memory }).base()}, nil
}

func (s sealedMemory) Remove() error { return s.rows.Close() }
