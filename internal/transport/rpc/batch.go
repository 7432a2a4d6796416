package rpc

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Batch is a group of calls of one connection that wait for the same event, such as the
// commit of their commands. R is the result of one call.
//
// A handler that waited on a goroutine of its own would cost a goroutine, a wakeup
// and a write to the socket for each call. Instead, the goroutine that reads the
// connection runs the handlers one after the other; each adds its call to a batch
// and returns. When the reader has handled everything it has received, it starts the
// batch. After the event, one worker encodes the responses of all calls and sends them with
// one write.
//
// Order. Open and Add are called by handlers, before the start. Then the event's
// source calls Fail for calls that end early and Finish for all others. It calls
// them one at a time, Finish last, and it calls Finish unless all calls have failed.
//
// Bytes. Space lends memory that belongs to the batch until its last call is
// answered. Messages that were added must not change before that.
//
// Blocking. Start, Fail and Finish do not block, and a source may hold its locks
// when it calls the latter two. Respond runs on a worker, or on the reader if Finish
// was called during the start; so it must not block either.
type Batch[R any] struct {
	// Set by the reader, immutable after the start.
	batcher  *Batcher[R]
	conn     *conn
	calls    []Call[R]
	messages [][]byte // one for each call
	space    []byte   // backing memory of messages

	// Set by Finish.
	results  []R
	err      error
	finished time.Time

	// unanswered counts the calls without a response, plus one until start returns. The batch is
	// reused when it reaches zero.
	unanswered atomic.Int64
	state      atomic.Int32
}

// States of a batch. If it finishes while the reader starts it, the reader answers.
const (
	starting = iota
	started
	finished
)

// Batcher makes the batches of calls that wait for the same kind of event.
type Batcher[R any] struct {
	Start func(b *Batch[R]) // begins to wait for the event

	// Answered is called with how long it took to answer calls after Finish. Default: none.
	Answered func(calls int, took time.Duration)

	free sync.Pool
}

// Call is a call in a batch.
type Call[R any] struct {
	Context   context.Context // the context that the call's handler received
	Responder Responder[R]
	Began     time.Time
	Request   []byte

	// For the Responder's use.
	Reserved int64
	Weight   int64
	User     string
	Meter    any

	// Set when the call has finished or failed.
	Result *R // nil if it failed, or if the event has no results
	Err    error

	failed   bool
	response []byte // includes the message prefix
}

// Responder makes the responses to calls that have waited.
type Responder[R any] interface {
	Respond(call *Call[R], out []byte) (response []byte, err error)
}

// Open returns the batch to which the connection of a call adds calls now. ctx is
// the one that the call's handler got.
func (t *Batcher[R]) Open(ctx context.Context) *Batch[R] {
	c := ctx.(*stream).c
	for _, open := range c.batches {
		if b, ok := open.(*Batch[R]); ok && b.batcher == t {
			return b
		}
	}
	b, ok := t.free.Get().(*Batch[R])
	if !ok {
		b = &Batch[R]{batcher: t}
	}
	b.conn = c
	c.batches = append(c.batches, b)
	return b
}

// spaceMax is the largest space that a batch keeps when it is used again.
const spaceMax = 64 << 10

// Space returns an empty slice with a capacity of n bytes. What is appended to it
// is kept if it is the message of the next Add.
func (b *Batch[R]) Space(n int) []byte {
	if cap(b.space)-len(b.space) < n {
		b.space = make([]byte, 0, max(n, min(2*cap(b.space), spaceMax)))
	}
	return b.space[len(b.space) : len(b.space) : len(b.space)+n]
}

// Add adds a call. Its message was appended to Space. The handler then returns Wait.
func (b *Batch[R]) Add(call Call[R], message []byte) {
	if n := len(b.space) + len(message); n <= cap(b.space) { // otherwise append has reallocated the message
		b.space = b.space[:n]
	}
	b.messages = append(b.messages, message)
	b.calls = append(b.calls, call)
}

// Len returns the number of calls.
func (b *Batch[R]) Len() int { return len(b.calls) }

// Messages returns the messages of the calls.
func (b *Batch[R]) Messages() [][]byte { return b.messages }

// Context returns the context of call i.
func (b *Batch[R]) Context(i int) context.Context { return b.calls[i].Context }

// Fail ends the wait of call i, for which there will be no result.
func (b *Batch[R]) Fail(i int, err error) {
	b.calls[i].Err, b.calls[i].failed = err, true
	go b.respond(i, i+1, true)
}

// Finish ends the wait of all calls that have not failed. There is one result for
// each call, or none.
func (b *Batch[R]) Finish(results []R, err error) {
	b.results, b.err = results, err
	if b.batcher.Answered != nil {
		b.finished = time.Now()
	}
	if !b.state.CompareAndSwap(starting, finished) {
		b.conn.server.workers.start(b)
	}
}

func (b *Batch[R]) run(*worker) { b.respond(0, len(b.calls), false) }

// openBatch is a Batch of any results.
type openBatch interface{ start() }

// startBatches starts the batches to which handlers have added calls. Only the
// reader calls it.
func (c *conn) startBatches() {
	for i, b := range c.batches {
		c.batches[i] = nil
		b.start()
	}
	c.batches = c.batches[:0]
}

func (b *Batch[R]) start() {
	b.unanswered.Store(int64(len(b.calls)) + 1)
	b.conn.running.Add(1)
	if len(b.calls) > 0 {
		b.batcher.Start(b)
		if !b.state.CompareAndSwap(starting, started) {
			b.respond(0, len(b.calls), false)
		}
	}
	b.close(1)
}

// respond answers calls in [from, to): those that have failed, or those that have not.
func (b *Batch[R]) respond(from, to int, failed bool) {
	buf := newBufferForMany()
	defer buf.free()
	n := 0
	for i := from; i < to; i++ {
		call := &b.calls[i]
		if call.failed != failed {
			continue
		}
		n++
		if !failed {
			if call.Err = b.err; i < len(b.results) {
				call.Result = &b.results[i]
			}
		}
		begin := len(buf.b)
		out, err := call.Responder.Respond(call, append(buf.b, make([]byte, prefixBytes)...))
		if err == nil {
			err = call.Context.(*stream).prefix(out[begin:])
		}
		if call.Err = err; err == nil {
			buf.b, call.response = out, out[begin:]
		}
		if len(buf.b) >= bufferMax/2 {
			b.send(from, i+1, failed, buf)
			from = i + 1
		}
	}
	b.send(from, to, failed, buf)
	if !failed && b.err == nil && b.batcher.Answered != nil {
		b.batcher.Answered(n, time.Since(b.finished))
	}
	b.close(n)
}

// send sends the responses that respond has made, and empties the buffer that holds
// them.
func (b *Batch[R]) send(from, to int, failed bool, buf *buffer) {
	c := b.conn
	c.mu.Lock()
	for i := from; i < to; i++ {
		if call := &b.calls[i]; call.failed == failed {
			c.respond(call.Context.(*stream), call.response, nil, call.Err)
		}
	}
	c.mu.Unlock()
	c.flush()
	if cap(buf.b) > bufferMax {
		buf.b = nil
	}
	buf.b = buf.b[:0]
}

// close counts n calls as answered. After the last one the batch can be used again.
func (b *Batch[R]) close(n int) {
	if b.unanswered.Add(-int64(n)) > 0 {
		return
	}
	c := b.conn
	clear(b.calls)
	clear(b.messages)
	if cap(b.space) > spaceMax {
		b.space = nil
	}
	b.calls, b.messages, b.space, b.conn = b.calls[:0], b.messages[:0], b.space[:0], nil
	b.results, b.err = nil, nil
	b.state.Store(starting)
	b.batcher.free.Put(b)
	c.running.Done()
}
