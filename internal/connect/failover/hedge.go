package failover

import (
	"context"
	"math"
	"reflect"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// A call can be lost while its endpoint passes probes: a follower forwards a write on a connection that breaks, or a balancer
// sends a call to a frozen member. Waiting for the caller's deadline would turn each such loss into an error. Canceling the call
// early would be no better, because the client cannot distinguish a lost call from a slow one, and a slow one would never finish.
//
// So the pool sends hedged requests: if a call is overdue and safe to repeat (F1), it sends the same request again, within the
// client's budget. evidence.callLimit says when a call is overdue.
//
// A unary call continues beside its hedge, and the first result counts. The original may only be slow, and the cluster cannot always
// return the response to the repetition of a write. The caller of a stream or an HTTP request can read only one response, so there the
// pool abandons the original, and the hedge replaces it. Either way, each hedge gets half as much time again as the one before, so a
// slow member eventually has enough.
//
// A call has at most one hedge at a time (hedging.blocked), and Pool.send waits for it before it returns. Once a hedge of a write may
// have reached a member, a rejection of the original no longer proves that the write was not executed, so Pool.send reports a timeout.

// hedgesMax limits the concurrent hedges of a pool's unary calls, which add to the load of a cluster that is only slow.
const hedgesMax = 32

// hedging is the state of the hedges of one call.
type hedging struct {
	running sync.WaitGroup // Pool.hedge

	// Protected by Pool.mu.
	timer   *time.Timer // calls Pool.hedge; may be nil
	blocked bool        // Pool.hedge is running, or has sent the last useful hedge

	// Owned by Pool.hedge.
	sent  bool         // a hedge may have reached a member
	adopt func() error // if a hedge has found the outcome, it passes that to the caller
}

// awaitResponseLocked records that a call waits for a response from now on.
func (p *Pool) awaitResponseLocked(c *call) {
	c.waiting = time.Now()
	if c.endpoint != nil {
		wake.Up(c.endpoint.wake)
		p.scheduleHedgeLocked(c)
	}
}

// limitLocked returns how long a call may wait for its response, or false unless it is waiting and may get a hedge.
func (p *Pool) limitLocked(c *call) (time.Duration, bool) {
	e, t := c.endpoint, p.timingLocked()
	switch _, pending := e.pending[c]; {
	case !pending, c.waiting.IsZero(): // it has its response
		return 0, false
	case c.abandon == nil, !c.isRepeatableLocked(): // F1
		return 0, false
	case c.hedges.blocked:
		return 0, false
	}
	limit, exists := e.callLimit(c.awaits, t, time.Now())
	if exists && c.request == nil { // the hedge would replace the original
		if e.failed || p.stateLocked(e) == silent { // it would fare no better (F2)
			return 0, false
		}
		if len(c.tried) >= movesMin { // it would not be sent at all
			return 0, false
		}
	}
	if c.awaits == aCommit {
		limit += t.slackOf(c)
	}
	return time.Duration(float64(limit) * math.Pow(1.5, float64(c.hedged))), exists
}

// scheduleHedgeLocked sets the timer of a call. It is called whenever the call may have got a shorter limit.
func (p *Pool) scheduleHedgeLocked(c *call) {
	if c.hedges.timer != nil {
		c.hedges.timer.Stop()
	}
	if limit, exists := p.limitLocked(c); exists {
		since := c.waiting
		c.hedges.timer = time.AfterFunc(time.Until(since.Add(limit)), func() { p.hedge(c, since) })
	}
}

// hedge sends one hedge of a call, if that still waits for the same response.
func (p *Pool) hedge(c *call, since time.Time) {
	if c.background {
		pause.Yield()
	}
	p.mu.Lock()
	limit, exists := p.limitLocked(c)
	if !exists || !c.waiting.Equal(since) {
		p.mu.Unlock()
		return
	}
	c.hedges.blocked = true
	c.hedges.running.Add(1)
	defer c.hedges.running.Done()
	slow := c.endpoint
	p.mu.Unlock()

	isLast := false
	if c.request == nil {
		p.budget.Wait(c.ctx, limit) // not for long, since a stream may carry a renewal
	} else if pause.For(c.ctx, time.Until(since.Add(limit+c.request.uploadTime()))) && p.budget.Wait(c.ctx, heartbeat.DelayMax) {
		isLast = p.sendHedge(c, slow, limit)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if c.request == nil && c.waiting.Equal(since) {
		c.abandon(ErrAbandoned)
		if c.awaits == aRead {
			p.mu.renewalsHedged = c.hedged + 1
		}
	}
	c.hedges.blocked = isLast || c.ctx.Err() != nil
	c.hedged++
	p.scheduleHedgeLocked(c)
}

// sendHedge sends a hedge of a unary call, and waits up to limit for the outcome. It reports whether further ones are useless.
func (p *Pool) sendHedge(original *call, slow *Endpoint, limit time.Duration) (isLast bool) {
	ctx, cancel := context.WithCancel(original.ctx) // a deadline would count as a timeout of the endpoint
	defer cancel()
	defer time.AfterFunc(limit, cancel).Stop()
	select {
	case p.hedges <- struct{}{}:
	case <-ctx.Done():
		return false
	}
	r, adopt := original.request.clone()
	err := ErrUnavailable
	if next, ok := p.repetitionOf(ctx, r, original.lineageID, slow, nil); ok {
		c := p.newCall(ctx, next, false)
		err = p.transmit(c)
		original.hedges.sent = p.finish(c, err) != nil || original.hedges.sent
	}
	<-p.hedges

	// Of the errors of a write, only a recorded refusal holds for the original too.
	if err == nil || isFault(err, requestid.Refusals...) || (original.awaits == aRead && endingOf(err) == answered && !Transient(err)) {
		original.hedges.adopt = func() error { adopt(); return err }
		original.abandon(nil)
	}
	<-ctx.Done()
	return isOutcome(err) // if the response is gone, only the original can return it
}

// repetitionOf describes another attempt of a read, or of a write with an ID in a history, after one at the endpoint former. It returns
// false unless an endpoint that is not ignored shows that the cluster still has that history (R8).
func (p *Pool) repetitionOf(ctx context.Context, r *request, lineageID uint64, former, ignored *Endpoint) (_ attemptSpec, ok bool) {
	next := attemptSpec{conn: r.conn, request: r, awaits: aRead, tried: []*Endpoint{former}}
	if lineageID == 0 {
		return next, true
	}
	next.awaits, next.lineageID, next.reportedAfter = aCommit, lineageID, time.Now()
	return next, p.renewPosition(ctx, ignored).History == lineageID
}

// send makes one attempt of a unary call, and returns the result of that attempt and its hedges.
func (p *Pool) send(c *call) error {
	err := causeOf(c.ctx, p.transmit(c))
	p.finish(c, err)
	c.hedges.running.Wait()
	if c.hedges.sent && c.awaits == aCommit {
		noteRepetition(c.ctx)
	}
	switch {
	case err == nil:
		return nil
	case c.hedges.adopt != nil:
		return c.hedges.adopt()
	case c.hedges.sent && c.awaits == aCommit && !isOutcome(err) && !isUncertain(err) && !isTimeout(err):
		return statusOf(fault.Timeout) // this attempt was not executed, but a hedge may have been
	}
	return err
}

// clone returns a request with its own response, and a function that passes that response to the caller of r.
func (r *request) clone() (_ *request, adopt func()) {
	c := *r
	c.out, c.options = reflect.New(reflect.TypeOf(r.out).Elem()).Interface(), nil
	var header, trailer metadata.MD
	var server peer.Peer
	for _, option := range r.options {
		switch option.(type) {
		case grpc.HeaderCallOption:
			option = grpc.Header(&header)
		case grpc.TrailerCallOption:
			option = grpc.Trailer(&trailer)
		case grpc.PeerCallOption:
			option = grpc.Peer(&server)
		}
		c.options = append(c.options, option)
	}
	return &c, func() {
		if out, ok := r.out.(proto.Message); ok {
			proto.Reset(out)
			proto.Merge(out, c.out.(proto.Message))
		} else { // the proxy does not decode responses
			reflect.ValueOf(r.out).Elem().Set(reflect.ValueOf(c.out).Elem())
		}
		for _, option := range r.options {
			switch o := option.(type) {
			case grpc.HeaderCallOption:
				*o.HeaderAddr = header
			case grpc.TrailerCallOption:
				*o.TrailerAddr = trailer
			case grpc.PeerCallOption:
				*o.PeerAddr = server
			}
		}
	}
}
