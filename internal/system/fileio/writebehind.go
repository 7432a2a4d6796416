package fileio

import (
	"bufio"
	"cmp"
	"io"
	"sync"
)

// This file overlaps the production of a stream with its output.

// A WriteBehind writes one chunk at a time in the background, while its owner produces the next. The zero value is idle.
// Its methods must not be called concurrently.
type WriteBehind struct {
	running sync.WaitGroup
	err     error
}

// Start calls write on another goroutine. If there was an earlier write, Wait must have returned nil since.
func (w *WriteBehind) Start(write func() error) { w.running.Go(func() { w.err = write() }) }

// Wait waits for the last write, and returns its error.
func (w *WriteBehind) Wait() error {
	w.running.Wait()
	return w.err
}

const chunkBytes = 256 << 10

// CopyBehind calls produce, and writes its output to dst in chunks, one at a time, on another goroutine. After dst has
// failed, the writes of produce return that error. CopyBehind returns when dst is no longer in use.
func CopyBehind(dst io.Writer, produce func(io.Writer) error) error {
	w := &writer{dst: dst}
	buffered := bufio.NewWriterSize(w, chunkBytes)
	err := produce(buffered)
	if err == nil {
		err = buffered.Flush()
	}
	return cmp.Or(err, w.worker.Wait())
}

type writer struct {
	worker WriteBehind

	// Owned by the worker while it runs.
	dst   io.Writer
	chunk []byte
}

func (w *writer) Write(p []byte) (int, error) {
	if err := w.worker.Wait(); err != nil {
		return 0, err
	}
	w.chunk = append(w.chunk[:0], p...)
	w.worker.Start(func() error {
		_, err := w.dst.Write(w.chunk)
		return err
	})
	return len(p), nil
}
