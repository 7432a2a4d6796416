// Package writebehind overlaps the production of a stream with its output.
package writebehind

import (
	"bufio"
	"cmp"
	"io"
	"sync"
)

const chunkBytes = 256 << 10

// Copy calls produce, and writes its output to dst in chunks, one at a time, on another goroutine. After dst has
// failed, the writes of produce return that error. Copy returns when dst is no longer in use.
func Copy(dst io.Writer, produce func(io.Writer) error) error {
	w := &writer{dst: dst}
	buffered := bufio.NewWriterSize(w, chunkBytes)
	err := produce(buffered)
	if err == nil {
		err = buffered.Flush()
	}
	w.writing.Wait()
	return cmp.Or(err, w.err)
}

type writer struct {
	writing sync.WaitGroup

	// Owned by the background goroutine until writing is done.
	dst   io.Writer
	chunk []byte
	err   error
}

func (w *writer) Write(p []byte) (int, error) {
	w.writing.Wait()
	if w.err != nil {
		return 0, w.err
	}
	w.chunk = append(w.chunk[:0], p...)
	w.writing.Go(func() { _, w.err = w.dst.Write(w.chunk) })
	return len(p), nil
}
