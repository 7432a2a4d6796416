package replica

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/monitoring/latency"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

// Waiter receives the results of a group of calls. Its methods are never called
// concurrently. They must not block, nor call the replica.
type Waiter[R any] interface {
	// Context returns the context of call i. The call fails within two ticks after
	// its context has ended.
	Context(i int) context.Context

	// Fail reports that call i will have no result.
	Fail(i int, err error)

	// Finish ends all calls that have not failed. results has one element for
	// each proposal, including the failed ones; it is empty for reads and after
	// an error. If all calls have failed, Finish is not called.
	Finish(results []R, err error)
}

// request is a group of calls whose results the replica owes to a Waiter:
// proposals, reads, a membership change, or a transfer of leadership. A result, a
// timeout and the end of a context may coincide; the first one counts.
type request[R any] struct {
	// Immutable.
	waiter     Waiter[R]
	count      int // number of calls
	startTick  uint64
	queued     latency.Moment   // when it was queued; set only for the first proposal in the inbox
	commands   [][]byte         // one for each proposal
	bytes      int              // size of the commands
	change     *pb.ConfChangeV2 // the command belongs to this membership change
	transferee uint64           // leadership is transferred to this member
	failures   *metric.Counter  // calls that time out or are canceled
	reads      *atomic.Int64    // counts the open calls; nil: they are not reads

	mu struct {
		sync.Mutex
		open   int    // calls without result
		failed []bool // indexed by call; nil until one fails
	}
}

// matches reports whether commands are those of the request. The caller may have
// changed the bytes of a request that has ended, so these match anything.
func (q *request[R]) matches(commands [][]byte) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.open == 0 || slices.EqualFunc(q.commands, commands, bytes.Equal)
}

// ended reports whether no call is open.
func (q *request[R]) ended() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.open == 0
}

// close marks n calls as ended. q.mu is held.
func (q *request[R]) close(n int) {
	q.mu.open -= n
	if q.reads != nil {
		q.reads.Add(-int64(n))
	}
}

// finish ends all open calls.
func (q *request[R]) finish(results []R, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.open > 0 {
		q.close(q.mu.open)
		q.waiter.Finish(results, err)
	}
}

// timeOut ends all open calls and counts them as failures.
func (q *request[R]) timeOut(err error) {
	q.mu.Lock()
	n := q.mu.open
	q.mu.Unlock()
	q.failures.Add(uint64(n))
	q.finish(nil, err)
}

// failCanceled fails the calls whose contexts have ended. toFault translates the
// context's error.
func (q *request[R]) failCanceled(toFault func(error) error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := 0; i < q.count && q.mu.open > 0; i++ {
		if q.mu.failed != nil && q.mu.failed[i] {
			continue
		}
		if err := q.waiter.Context(i).Err(); err != nil {
			if q.mu.failed == nil {
				q.mu.failed = make([]bool, q.count)
			}
			q.mu.failed[i] = true
			q.failures.Inc()
			q.close(1)
			q.waiter.Fail(i, toFault(err))
		}
	}
}

// singleWaiter is the Waiter of a single call that blocks. It ignores calls after the first.
type singleWaiter[R any] struct {
	ctx    context.Context
	done   chan struct{} // closed by Finish
	result R
	err    error
}

func newSingleWaiter[R any](ctx context.Context) *singleWaiter[R] {
	return &singleWaiter[R]{ctx: ctx, done: make(chan struct{})}
}

func (w *singleWaiter[R]) Context(int) context.Context { return w.ctx }

func (w *singleWaiter[R]) Fail(i int, err error) {
	if i == 0 {
		w.Finish(nil, err)
	}
}

func (w *singleWaiter[R]) Finish(results []R, err error) {
	if len(results) > 0 {
		w.result = results[0]
	}
	w.err = err
	close(w.done)
}

func (w *singleWaiter[R]) wait() (R, error) {
	<-w.done
	return w.result, w.err
}

// batch holds the requests whose commands were proposed in one entry.
type batch[R any] struct {
	id        BatchID
	requests  []*request[R]
	tick      uint64 // when it was proposed
	term      uint64 // term in which it was proposed (C4)
	uncertain bool   // a snapshot restored since may contain it

	queued, proposed latency.Moment // when the oldest request was queued, and when the entry was proposed
}

// pending holds the batches that may still commit. A batch that was lost on the
// way to the leader cannot be distinguished from a late one until a later term is
// applied (C4), so it stays as long as one of its calls is open.
type pending[R any] struct {
	origin, incarnation uint64

	commands atomic.Int64 // number of commands awaiting a result, including those not yet proposed
	bytes    atomic.Int64 // size of these commands

	mu struct {
		sync.Mutex
		batches map[uint64]*batch[R] // by number
	}
	free sync.Pool
}

func newPending[R any](origin, incarnation uint64) *pending[R] {
	p := &pending[R]{origin: origin, incarnation: incarnation}
	p.mu.batches = map[uint64]*batch[R]{}
	return p
}

func (p *pending[R]) newBatch() *batch[R] {
	if b, ok := p.free.Get().(*batch[R]); ok {
		return b
	}
	return &batch[R]{}
}

func (p *pending[R]) add(b *batch[R]) {
	p.mu.Lock()
	p.mu.batches[b.id.Number] = b
	p.mu.Unlock()
}

// take removes and returns the batch with an id, or nil if there is none. If the
// entry contains other commands than the batch, another member has forged it: its
// results are not those that the calls wait for.
func (p *pending[R]) take(id BatchID, commands [][]byte) *batch[R] {
	if id.Origin != p.origin || id.Incarnation != p.incarnation {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	b := p.mu.batches[id.Number]
	if b == nil || !b.matches(commands) {
		return nil
	}
	delete(p.mu.batches, id.Number)
	return b
}

// takeBefore removes and returns the batches of terms before term, oldest first.
func (p *pending[R]) takeBefore(term uint64) []*batch[R] {
	p.mu.Lock()
	defer p.mu.Unlock()
	var all []*batch[R]
	for number, b := range p.mu.batches {
		if b.term < term {
			delete(p.mu.batches, number)
			all = append(all, b)
		}
	}
	slices.SortFunc(all, func(a, b *batch[R]) int { return cmp.Compare(a.id.Number, b.id.Number) })
	return all
}

// markUncertain is called after the restore of a snapshot whose last entry is of
// term.
func (p *pending[R]) markUncertain(term uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range p.mu.batches {
		b.uncertain = b.uncertain || b.term <= term
	}
}

// sweep calls check for every request, and removes the batches proposed before a
// tick in which no call is open.
func (p *pending[R]) sweep(before uint64, check func(*request[R])) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for number, b := range p.mu.batches {
		abandoned := b.tick < before
		for _, q := range b.requests {
			check(q)
			abandoned = abandoned && q.ended()
		}
		if abandoned {
			delete(p.mu.batches, number)
			p.release(b.requests...)
			p.recycle(b)
		}
	}
}

// failAll fails all batches.
func (p *pending[R]) failAll(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for number, b := range p.mu.batches {
		delete(p.mu.batches, number)
		b.fail(p, err)
	}
}

// matches reports whether commands are those of the batch.
func (b *batch[R]) matches(commands [][]byte) bool {
	for _, q := range b.requests {
		n := len(q.commands)
		if n > len(commands) || !q.matches(commands[:n]) {
			return false
		}
		commands = commands[n:]
	}
	return len(commands) == 0
}

// finish passes each request its part of the results.
func (b *batch[R]) finish(p *pending[R], results []R) {
	p.release(b.requests...)
	for _, q := range b.requests {
		n := len(q.commands)
		must(n <= len(results), "A1: one result for each command")
		q.finish(results[:n:n], nil)
		results = results[n:]
	}
	must(len(results) == 0, "A1: one result for each command")
	p.recycle(b)
}

func (b *batch[R]) fail(p *pending[R], err error) {
	p.release(b.requests...)
	for _, q := range b.requests {
		q.finish(nil, err)
	}
	p.recycle(b)
}

// admit counts commands as pending, as many of them as the limits allow, and
// returns their number and size. A single command may exceed bytesMax.
func (p *pending[R]) admit(commands [][]byte, commandsMax, bytesMax int64) (n, size int) {
	n = len(commands)
	for _, c := range commands {
		size += len(c)
	}
	many, much := p.commands.Add(int64(n)), p.bytes.Add(int64(size))
	for n > 0 && (many > commandsMax || (much > bytesMax && many > 1)) {
		n--
		many, much, size = many-1, much-int64(len(commands[n])), size-len(commands[n])
		p.subtract(1, len(commands[n]))
	}
	return n, size
}

func (p *pending[R]) subtract(commands, size int) {
	p.bytes.Add(-int64(size))
	p.commands.Add(-int64(commands))
}

// release subtracts the commands of requests from the pending totals. It is called before the requests end, so that a
// caller that has its result can propose again.
func (p *pending[R]) release(requests ...*request[R]) {
	commands, size := 0, 0
	for _, q := range requests {
		commands, size = commands+len(q.commands), size+q.bytes
	}
	p.subtract(commands, size)
}

func (p *pending[R]) recycle(b *batch[R]) {
	clear(b.requests)
	*b = batch[R]{requests: b.requests[:0]}
	p.free.Put(b)
}
