package queue

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/format/queuepb"
)

// Caller is the identity with which a request uses the store.
type Caller struct {
	Store coord.Store
	Key   string // equal for equal credentials

	identity *queuepb.Caller // set if a member has authenticated the caller, which it needs to forward a request
}

// call is a request that waits in a line.
type call struct {
	Caller
	ctx  context.Context
	done chan struct{}
	err  error // this and the results are set before done is closed

	stays bool        // it must not be forwarded, or not again
	valid func() bool // if not nil, a write must be based on a read after which this was true; see forward.go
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

func (c *call) isOutdated() bool { return c.valid != nil && !c.valid() }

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

// A line combines the concurrent requests of one kind for one queue. One goroutine serves them in rounds, and
// exists only while there are any. So the requests of a host do not compete for the same keys, and the more of
// them there are, the more share a transaction.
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

// do adds a request to the line, and waits for its result.
func (l *line[R]) do(m *Module, r R) error {
	l.add(m, r)
	return r.header().wait()
}

// add appends requests to the line.
func (l *line[R]) add(m *Module, requests ...R) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.mu.running && !m.start(func() { l.serve(m.ctx) }) {
		finishAll(requests, errStopping)
		return
	}
	l.mu.running = true
	l.mu.arrived = append(l.mu.arrived, requests...)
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
			requests = finishAll(requests, errStopping)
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

// unfinished removes the requests that have their result.
func unfinished[R request](requests []R) []R {
	return slices.DeleteFunc(requests, func(r R) bool { return r.header().isFinished() })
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

// byCaller calls serve for each group of requests with the same credentials, concurrently.
func byCaller[R request](requests []R, serve func(coord.Store, []R)) {
	groups := map[string][]R{}
	for _, r := range requests {
		groups[r.header().Key] = append(groups[r.header().Key], r)
	}
	var calls sync.WaitGroup
	for _, group := range groups {
		if len(groups) == 1 {
			serve(group[0].header().Store, group)
		} else {
			calls.Go(func() { serve(group[0].header().Store, group) })
		}
	}
	calls.Wait()
}
