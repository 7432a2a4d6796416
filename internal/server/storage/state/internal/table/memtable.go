package table

import (
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// Pebble doubles the size of its memtable, up to Options.MemtableBytes, whenever it replaces one that is more than half
// full. It keeps a second one for reuse, and never returns to a smaller size. So one short burst would cost a small store
// twice MemtableBytes for good. To prevent that, a table flushes its memtable before half of smallMemtableBytes is used.
// A burst then adds small memtables to Pebble's queue, which frees them afterwards. Only a table that already has half
// of the files that it can keep open lets its memtable grow, because it needs larger files.
const (
	smallMemtableBytes = 4 << 20

	// memtableRowBytes is what a row takes in a memtable besides its key and value, rounded up.
	memtableRowBytes = 48
)

// makeRoom starts an early flush if a batch would make the memtable grow.
func (t *disk) makeRoom(b *pebble.Batch) error {
	if t.opts.MemtableBytes <= smallMemtableBytes || len(*t.files.list.Load()) >= t.opts.FilesMax/4 {
		return nil
	}
	size := int64(b.Len()) + int64(b.Count())*memtableRowBytes
	if t.unflushed.Add(size) < smallMemtableBytes/2 {
		return nil
	}
	t.unflushed.Store(size)
	_, err := t.db.AsyncFlush()
	return err
}

// runningFlush lets Flush wait for a flush that Pebble has started, and so reuse its memtable. Otherwise Pebble
// allocates a third memtable, and all writes wait while that is cleared. Pebble runs one flush at a time.
type runningFlush struct{ ended atomic.Pointer[chan struct{}] }

func (f *runningFlush) begin() { f.replace(new(make(chan struct{}))) }

func (f *runningFlush) end() { f.replace(nil) }

func (f *runningFlush) replace(next *chan struct{}) {
	if ended := f.ended.Swap(next); ended != nil {
		close(*ended)
	}
}

func (f *runningFlush) wait() {
	if ended := f.ended.Load(); ended != nil {
		<-*ended
	}
}
