package rpc

import "sync"

// job is a task for a worker.
type job interface{ run(w *worker) }

// workers are goroutines that are reused, because growing a new stack costs more than
// everything else that a call needs besides its handler.
type workers struct {
	running sync.WaitGroup

	mu struct {
		sync.Mutex
		idle   []*worker // a stack: the most recently used worker is reused first
		closed bool
	}
}

// idleMax is the number of idle workers that are kept.
const idleMax = 512

type worker struct {
	jobs chan job // capacity 1
	call *stream  // the unary call in progress
	in   []byte   // the request message of call

	decode func(any) error // decodes in; allocated once
}

func newWorkers() *workers { return &workers{} }

// start runs j on a worker. It does not wait.
func (p *workers) start(j job) {
	p.mu.Lock()
	if n := len(p.mu.idle); n > 0 {
		w := p.mu.idle[n-1]
		p.mu.idle = p.mu.idle[:n-1]
		p.mu.Unlock()
		w.jobs <- j
		return
	}
	p.mu.Unlock()
	w := &worker{jobs: make(chan job, 1)}
	w.decode = func(v any) error { return w.call.decode(w.in, v) }
	p.running.Go(func() { p.work(w, j) })
}

func (p *workers) work(w *worker, j job) {
	for {
		j.run(w)
		if !p.idle(w) {
			return
		}
		var more bool
		if j, more = <-w.jobs; !more {
			return
		}
	}
}

func (p *workers) idle(w *worker) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.closed || len(p.mu.idle) >= idleMax {
		return false
	}
	p.mu.idle = append(p.mu.idle, w)
	return true
}

// close waits until all jobs are done and all workers have ended. No job may be started
// afterwards.
func (p *workers) close() {
	p.mu.Lock()
	p.mu.closed = true
	for _, w := range p.mu.idle {
		close(w.jobs)
	}
	p.mu.idle = nil
	p.mu.Unlock()
	p.running.Wait()
}

// buffer is a reusable slice of bytes.
type buffer struct{ b []byte }

// bufferMax is the size of the largest buffer that is reused, so that one large value
// does not occupy memory for ever.
const bufferMax = 64 << 10

// Most messages are small. Buffers for many messages have a pool of their own: if both shared one,
// nearly every large message would grow a small buffer.
const (
	bufferBytes = 1 << 10
	manyBytes   = 16 << 10
)

var (
	buffers        = sync.Pool{New: func() any { return &buffer{make([]byte, 0, bufferBytes)} }}
	buffersForMany = sync.Pool{New: func() any { return &buffer{make([]byte, 0, manyBytes)} }}
)

func newBuffer() *buffer { return buffers.Get().(*buffer) }

// newBufferForMany returns a buffer for several messages, or for a large one.
func newBufferForMany() *buffer { return buffersForMany.Get().(*buffer) }

// newLargeBuffer returns a buffer with a capacity of largeBytes.
func newLargeBuffer() *buffer { return &buffer{b: largeBuffers.Get().(*largeBuffer)[:0]} }

func (b *buffer) free() {
	switch {
	case b == nil:
	case cap(b.b) < manyBytes:
		b.b = b.b[:0]
		buffers.Put(b)
	case cap(b.b) <= bufferMax:
		b.b = b.b[:0]
		buffersForMany.Put(b)
	case cap(b.b) == largeBytes:
		largeBuffers.Put((*largeBuffer)(b.b[:largeBytes]))
	}
}

// The output of a connection is in small buffers that it owns. A large one is borrowed
// from the pool when there is much to send. The pieces of large responses are in large ones too.
const (
	smallBytes = 16 << 10
	largeBytes = readyMax + 2*(frameHeaderBytes+frameBytesMax)
)

type largeBuffer [largeBytes]byte

var largeBuffers = sync.Pool{New: func() any { return new(largeBuffer) }}
