package fileio

import (
	"io"
	"sync"
)

// This file combines small consecutive reads of a file. A system call for each block of 4 KiB takes longer than
// decoding the block.

// windowMax is small enough for the processor's cache.
const windowMax = 256 << 10

// windowPool saves a scan of many small files an allocation for each: a tenth of the CPU time of a snapshot.
var windowPool = sync.Pool{New: func() any { return new([windowMax]byte) }}

// ReadAhead reads ahead while its caller reads in order. Its window doubles with each refill, so it reads at most about
// twice as much as the caller needs. Other reads bypass the window and leave it intact.
//
// The file must not change, and only one goroutine at a time may use a Reader.
type ReadAhead struct {
	File io.ReaderAt

	window []byte
	start  int64 // offset of the window
	next   int64 // end of the last read that has bypassed the window
}

// ReadAt implements io.ReaderAt.
func (r *ReadAhead) ReadAt(p []byte, offset int64) (int, error) {
	switch {
	case r.contains(offset, len(p)), len(p) > windowMax/4:
	case r.contains(offset, 0):
		r.fill(offset, 2*max(len(r.window), len(p)))
	case offset == r.next:
		r.fill(offset, 2*len(p))
	}
	if r.contains(offset, len(p)) {
		return copy(p, r.window[offset-r.start:]), nil
	}
	r.next = offset + int64(len(p))
	return r.File.ReadAt(p, offset)
}

// Release lets other Readers reuse the window. The Reader remains usable.
func (r *ReadAhead) Release() {
	if r.window != nil {
		windowPool.Put((*[windowMax]byte)(r.window[:windowMax]))
		r.window = nil
	}
}

func (r *ReadAhead) contains(offset int64, size int) bool {
	return offset >= r.start && offset-r.start <= int64(len(r.window)-size)
}

// fill moves the window. An error only shortens it, since the error may concern bytes that the caller never reads.
func (r *ReadAhead) fill(offset int64, size int) {
	size = min(size, windowMax)
	if r.window == nil {
		r.window = windowPool.Get().(*[windowMax]byte)[:]
	}
	n, _ := r.File.ReadAt(r.window[:size], offset)
	r.start, r.window = offset, r.window[:n]
}
