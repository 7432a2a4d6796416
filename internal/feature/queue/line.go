package queue

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/feature/route"
)

// call is a request that waits in a line for its result.
type call[Request, Result any] struct {
	Caller
	ctx     context.Context
	request Request

	done   chan struct{} // closed after result and err are set
	result Result
	err    error
}

// abandoned reports whether the caller has stopped waiting. After a freeze, the timer of its deadline may not have fired yet.
func (c *call[_, _]) abandoned() bool {
	deadline, limited := c.ctx.Deadline()
	return c.ctx.Err() != nil || (limited && time.Now().After(deadline))
}

func (c *call[_, _]) isFinished() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

func (c *call[_, Result]) finish(result Result) {
	c.result = result
	close(c.done)
}

func (c *call[_, _]) fail(err error) {
	c.err = err
	close(c.done)
}

// A line combines the concurrent requests of one kind for one queue. One goroutine serves them in rounds, and exists only while there
// are any. So the more of them there are, the more share a read or a transaction.
type line[Request, Result any] struct {
	life *route.Lifetime

	// round serves some of the calls, and returns the others. It may wait, but must return when ctx ends:
	// that happens when the next call arrives.
	round func(ctx context.Context, calls []*call[Request, Result]) (rest []*call[Request, Result])

	// idle, if not nil, is called when the last call has left. It must not block.
	idle func()

	mu struct {
		sync.Mutex
		arrived []*call[Request, Result]
		running bool
		wake    context.CancelFunc // cancels the context of the current round
	}
}

// do appends a request to the line, and waits until a round has served it or ctx ends.
func (l *line[Request, Result]) do(ctx context.Context, caller Caller, request Request) (none Result, _ error) {
	c := &call[Request, Result]{Caller: caller, ctx: ctx, request: request, done: make(chan struct{})}
	l.add(c)
	select {
	case <-c.done:
		return c.result, c.err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

func (l *line[Request, Result]) add(c *call[Request, Result]) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.mu.running && !l.life.Go(l.serve) {
		c.fail(route.ErrStopping)
		return
	}
	l.mu.running = true
	l.mu.arrived = append(l.mu.arrived, c)
	if l.mu.wake != nil {
		l.mu.wake()
	}
}

// wake ends the wait of the current round.
func (l *line[_, _]) wake() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.wake != nil {
		l.mu.wake()
	}
}

func (l *line[Request, Result]) serve() {
	ctx := l.life.Context()
	var calls []*call[Request, Result]
	for {
		untilArrival, wake := context.WithCancel(ctx)
		l.mu.Lock()
		calls, l.mu.arrived, l.mu.wake = append(calls, l.mu.arrived...), nil, wake
		idle := len(calls) == 0
		l.mu.running = !idle
		if idle && l.idle != nil {
			l.idle()
		}
		l.mu.Unlock()
		if idle {
			wake()
			return
		}
		if ctx.Err() != nil {
			calls = failAll(calls, route.ErrStopping)
		}
		if calls = slices.DeleteFunc(calls, (*call[Request, Result]).abandoned); len(calls) > 0 {
			calls = l.round(untilArrival, calls)
		}
		wake()
	}
}

// failAll gives all calls the same error, and returns none.
func failAll[Request, Result any](calls []*call[Request, Result], err error) []*call[Request, Result] {
	for _, c := range calls {
		c.fail(err)
	}
	return nil
}

// failCaller gives an error to the calls that have the credentials of the first, and returns the others. A transient error
// concerns all, since another member may be able to serve them.
func failCaller[Request, Result any](calls []*call[Request, Result], err error) []*call[Request, Result] {
	failed, others := split(calls, func(c *call[Request, Result]) bool { return failover.Transient(err) || c.Key == calls[0].Key })
	failAll(failed, err)
	return others
}

// split returns the requests that are chosen, and the others, both in order.
func split[R any](requests []R, choose func(R) bool) (chosen, others []R) {
	for _, r := range requests {
		if choose(r) {
			chosen = append(chosen, r)
		} else {
			others = append(others, r)
		}
	}
	return chosen, others
}
