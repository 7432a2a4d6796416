package queue

import (
	"context"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/failover"
)

// call is a request that waits in a line.
type call struct {
	Caller
	ctx  context.Context
	done chan struct{}
	err  error // this and the results are set before done is closed
}

func newCall(ctx context.Context, c Caller) call {
	return call{Caller: c, ctx: ctx, done: make(chan struct{})}
}

func (c *call) header() *call { return c }

// abandoned reports whether the caller has stopped waiting. After a freeze, the timer of its deadline may not have fired yet.
func (c *call) abandoned() bool {
	deadline, limited := c.ctx.Deadline()
	return c.ctx.Err() != nil || (limited && time.Now().After(deadline))
}

// wait returns the error of the call once it is finished.
func (c *call) wait() error {
	select {
	case <-c.done:
		return c.err
	case <-c.ctx.Done():
		return c.ctx.Err()
	}
}

func (c *call) isFinished() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

func (c *call) finish(err error) {
	c.err = err
	close(c.done)
}

type request interface{ header() *call }

// A line combines the concurrent requests of one kind for one queue. One goroutine serves them in rounds, and exists only while there
// are any. So the more of them there are, the more share a read or a transaction.
type line[R request] struct {
	// round serves some of the requests, and returns the others. It may wait, but must return when ctx ends:
	// that happens when the next request arrives.
	round func(ctx context.Context, requests []R) (rest []R)

	// idle, if not nil, is called when the last request has left. It must not block.
	idle func()

	mu struct {
		sync.Mutex
		arrived []R
		running bool
		wake    context.CancelFunc // cancels the context of the current round
	}
}

// add appends a request to the line.
func (l *line[R]) add(m *Module, r R) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.mu.running && !m.life.Go(func() { l.serve(m.life.Context()) }) {
		r.header().finish(coord.ErrStopping)
		return
	}
	l.mu.running = true
	l.mu.arrived = append(l.mu.arrived, r)
	if l.mu.wake != nil {
		l.mu.wake()
	}
}

// wake ends the wait of the current round.
func (l *line[R]) wake() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.wake != nil {
		l.mu.wake()
	}
}

func (l *line[R]) serve(ctx context.Context) {
	var requests []R
	for {
		untilArrival, wake := context.WithCancel(ctx)
		l.mu.Lock()
		requests, l.mu.arrived, l.mu.wake = append(requests, l.mu.arrived...), nil, wake
		idle := len(requests) == 0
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
			requests = finishAll(requests, coord.ErrStopping)
		}
		if _, requests = split(requests, func(r R) bool { return r.header().abandoned() }); len(requests) > 0 {
			requests = l.round(untilArrival, requests)
		}
		wake()
	}
}

// finishAll gives all requests the same result, and returns none.
func finishAll[R request](requests []R, err error) []R {
	for _, r := range requests {
		r.header().finish(err)
	}
	return nil
}

// finishCaller gives an error to the requests that have the credentials of the first, and returns the others. A transient error
// concerns all, since another member may be able to serve them.
func finishCaller[R request](requests []R, err error) []R {
	failed, others := split(requests, func(r R) bool {
		return failover.Transient(err) || r.header().Key == requests[0].header().Key
	})
	finishAll(failed, err)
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
