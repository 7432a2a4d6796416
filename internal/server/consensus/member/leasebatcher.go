package member

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// leaseBatcher combines calls about leases and sends them to the leader, which therefore receives few requests however
// many clients renew their leases. On a local network one request is in flight. If that takes more than a tenth of a
// tick, requests overlap, so that a call does not wait for the round trip of an earlier one.
//
// A request that is overdue, or was sent to a former leader, is followed by another one but not canceled: on a slow
// path it is the one that succeeds first. A call takes the first response to any request that contains it.
type leaseBatcher struct {
	// Immutable.
	send   leaseFunc
	handle func(ctx context.Context, from uint64, request []byte) ([]byte, error) // serves other members' requests
	leader func() uint64                                                          // 0: none is known
	tick   time.Duration                                                          // retry interval
	// overdue is the age at which a request is sent again, and at which a call fails if cutOff reports true.
	overdue time.Duration
	cutOff  func() bool   // see Member.Renew; may be nil
	wake    chan struct{} // capacity 1: pending has changed

	mu struct {
		sync.Mutex
		pending []*leaseCall
		closed  bool
	}

	// Owned by run.
	calls    []*leaseCall    // calls that have no result yet
	requests []*leaseRequest // requests in flight, oldest first

	duration    time.Duration // latency of the last successful request
	nextRequest time.Time     // earliest time of the next request, which spreads requests over a round trip
}

// leaseRequestsMax limits the requests in flight. At the limit, a retry replaces the newest one.
const leaseRequestsMax = 16

// leaseFunc returns a number of seconds for each lease.
type leaseFunc func(context.Context, []state.LeaseID) ([]int64, error)

type leaseCall struct {
	ctx   context.Context
	ids   []state.LeaseID
	began time.Time

	request *leaseRequest // the newest request that contains this call; owned by run

	done     chan struct{} // closed when the result is set
	finished bool          // owned by run
	seconds  []int64
	err      error
}

func (c *leaseCall) finish(seconds []int64, err error) {
	if !c.finished {
		c.finished, c.seconds, c.err = true, seconds, err
		close(c.done)
	}
}

func (c *leaseCall) waiting() bool { return !c.finished && c.ctx.Err() == nil }

type leaseRequest struct {
	calls   []*leaseCall
	leader  uint64
	sent    time.Time
	retryAt time.Time // when its calls are sent again
	cancel  context.CancelFunc

	seconds []int64
	err     error
}

// call waits for the response of a leader until ctx ends.
func (b *leaseBatcher) call(ctx context.Context, ids []state.LeaseID) ([]int64, error) {
	// The caller may reuse ids as soon as ctx ends.
	c := &leaseCall{ctx: ctx, ids: slices.Clone(ids), began: time.Now(), done: make(chan struct{})}
	b.mu.Lock()
	closed := b.mu.closed
	if !closed {
		b.mu.pending = append(b.mu.pending, c)
	}
	b.mu.Unlock()
	if closed {
		return nil, fault.Stopped
	}
	wake.Up(b.wake)
	select {
	case <-c.done:
		return c.seconds, c.err
	case <-ctx.Done():
		switch {
		case ctx.Err() == context.Canceled:
			return nil, fault.RequestCanceled
		case b.leader() == 0:
			return nil, fault.NoLeader
		}
		return nil, fault.Timeout
	}
}

// run sends requests until ctx ends.
func (b *leaseBatcher) run(ctx context.Context) {
	var senders sync.WaitGroup
	defer senders.Wait()
	defer b.close()
	responses := make(chan *leaseRequest)
	timer := time.NewTimer(b.tick)
	defer timer.Stop()
	for {
		now := time.Now()
		b.refresh(now)
		if calls := b.dueCalls(now); len(calls) > 0 {
			r, send := b.newRequest(ctx, calls, now)
			senders.Go(func() {
				send()
				select {
				case responses <- r:
				case <-ctx.Done():
				}
			})
		}
		wake, wait := b.wake, b.tick
		if now.Before(b.nextRequest) {
			wake, wait = nil, b.nextRequest.Sub(now)
		} else if len(b.requests) == leaseRequestsMax {
			wake = nil
		}
		if len(b.calls) > 0 || wake == nil {
			timer.Reset(wait)
		}
		select {
		case <-ctx.Done():
			return
		case <-wake:
		case <-timer.C:
		case r := <-responses:
			b.complete(r, time.Now())
		}
	}
}

// refresh takes the new calls, and drops the calls and requests that no client waits for.
func (b *leaseBatcher) refresh(now time.Time) {
	b.mu.Lock()
	b.calls = append(b.calls, b.mu.pending...)
	b.mu.pending = nil
	b.mu.Unlock()

	cutOff := b.cutOff != nil && b.cutOff()
	b.calls = slices.DeleteFunc(b.calls, func(c *leaseCall) bool {
		if cutOff && now.Sub(c.began) >= b.overdue && !memberinfo.IsPatient(c.ctx) {
			// Not NoLeader: on that error, Go's client abandons the leases of callers that require a leader.
			c.finish(nil, fault.TimeoutConnectionLost)
		}
		return !c.waiting()
	})
	b.requests = slices.DeleteFunc(b.requests, func(r *leaseRequest) bool {
		needed := slices.ContainsFunc(r.calls, (*leaseCall).waiting)
		if !needed {
			r.cancel()
		}
		return !needed
	})
}

// dueCalls returns the calls to send now.
func (b *leaseBatcher) dueCalls(now time.Time) (due []*leaseCall) {
	leader := b.leader()
	if leader == 0 || now.Before(b.nextRequest) {
		return nil
	}
	stale := func(r *leaseRequest) bool { return r.leader != leader || !now.Before(r.retryAt) }
	if n := len(b.requests); n == leaseRequestsMax && !stale(b.requests[n-1]) {
		return nil
	}
	for _, c := range b.calls {
		if c.request == nil || stale(c.request) {
			due = append(due, c)
		}
	}
	return due
}

// newRequest adds a request. The function that it returns sends the request and waits for its result.
func (b *leaseBatcher) newRequest(ctx context.Context, calls []*leaseCall, now time.Time) (*leaseRequest, func()) {
	if n := len(b.requests); n == leaseRequestsMax {
		b.requests[n-1].cancel() // it is stale, so its calls are in the new request
		b.requests = b.requests[:n-1]
	}
	ctx, cancel := context.WithCancel(ctx)
	r := &leaseRequest{calls: calls, leader: b.leader(), sent: now, retryAt: now.Add(b.overdue), cancel: cancel}
	b.requests = append(b.requests, r)
	// At this spacing, half of the allowed requests cover one round trip, and the others remain for retries.
	b.nextRequest = now.Add(min(max(b.tick/10, 2*b.duration/leaseRequestsMax), b.tick))
	var ids []state.LeaseID
	for _, c := range calls {
		c.request, ids = r, append(ids, c.ids...)
	}
	return r, func() {
		defer cancel()
		r.seconds, r.err = b.send(ctx, ids)
	}
}

// complete passes the result of a request to its calls. Calls that failed or are undecided are retried after a tick.
func (b *leaseBatcher) complete(r *leaseRequest, now time.Time) {
	i := slices.Index(b.requests, r)
	if i < 0 {
		return // canceled
	}
	b.requests = slices.Delete(b.requests, i, i+1)
	if r.retryAt = now.Add(b.tick); r.err != nil {
		return
	}
	if b.duration = now.Sub(r.sent); len(b.requests) == 0 {
		b.nextRequest = now
	}
	seconds := r.seconds
	for _, c := range r.calls {
		n := len(c.ids)
		if !slices.Contains(seconds[:n], leader.Undecided) {
			c.finish(seconds[:n:n], nil)
		}
		seconds = seconds[n:]
	}
}

func (b *leaseBatcher) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.closed = true
	for _, c := range append(b.calls, b.mu.pending...) {
		c.finish(nil, fault.Stopped)
	}
}
