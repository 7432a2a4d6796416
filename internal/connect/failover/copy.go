package failover

import (
	"context"
	"reflect"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/format/requestid"
)

// A write can be lost while its endpoint passes every probe: a follower forwards it on a connection that breaks, or a
// balancer sends it to a frozen member. The client cannot distinguish that from a slow write. Abandoning a slow write
// would do harm, because a repetition cannot always return the response. So the attempt continues, and copies with the
// same ID run beside it. The first result counts.

const (
	// copyDelay is how long an attempt waits before its first copy. It is longer than a member holds a call that it
	// hands back, and than the pool needs to leave a frozen member. But see firstCopyDelay.
	copyDelay = 1500 * time.Millisecond

	// copiesMax limits the concurrent copies of a pool, which add to the load of a cluster that is only slow.
	copiesMax = 32
)

// sendWithCopies makes one attempt of a write with an ID.
func (p *Pool) sendWithCopies(ctx context.Context, c *call) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var result copyResult
	done := make(chan struct{})
	delay := p.firstCopyDelay() + c.slack
	timer := time.AfterFunc(delay, func() {
		defer close(done)
		result = p.sendCopies(ctx, c, delay)
		if result.adopt != nil {
			cancel()
		}
	})
	err := c.request.send(ctx)
	if timer.Stop() {
		return err
	}
	cancel()
	<-done
	switch {
	case err == nil:
		return nil
	case result.adopt != nil:
		result.adopt()
		return result.err
	case result.sent && !isOutcome(err) && !isUncertain(err) && !isTimeout(err):
		return statusOf(fault.Timeout) // this attempt was not executed, but a copy may have been
	}
	return err
}

type copyResult struct {
	sent  bool   // a copy may have reached a member
	adopt func() // if a copy has found the outcome, it passes the response to the caller
	err   error  // that outcome
}

// sendCopies sends one copy after the other, until one finds the outcome or ctx ends. The first one has a time limit,
// and each further one half as much again.
func (p *Pool) sendCopies(ctx context.Context, original *call, limit time.Duration) (result copyResult) {
	pause.For(ctx, original.request.uploadTime())
	for ; p.budget.Wait(ctx, heartbeat.DelayMax); limit += limit / 2 {
		turn, cancel := context.WithCancel(ctx) // a deadline would count as a timeout of the endpoint
		timer := time.AfterFunc(limit, cancel)
		request, adopt := original.request.clone()
		sent, err := p.sendCopy(turn, original, request)
		result.sent = result.sent || sent
		if err == nil || isFault(err, requestid.Refusals...) {
			result.adopt, result.err = adopt, err
		} else {
			<-turn.Done()
		}
		timer.Stop()
		cancel()
		if isOutcome(err) {
			break // if the response is gone, only the original can return it
		}
	}
	return result
}

func (p *Pool) sendCopy(ctx context.Context, original *call, r *request) (sent bool, err error) {
	p.mu.Lock()
	slow, recorded := original.endpoint, original.recorded
	p.mu.Unlock()
	if !recorded {
		return false, ErrUnavailable
	}
	select {
	case p.copies <- struct{}{}:
		defer func() { <-p.copies }()
	case <-ctx.Done():
		return false, ErrUnavailable
	}
	asked := time.Now()
	if p.renewPosition(ctx, nil).History != original.history {
		return false, ErrUnavailable
	}
	ctx, c := p.newCall(ctx, call{
		conn: r.conn, request: r, write: true, history: original.history, reportedAfter: asked, tried: []*Endpoint{slow},
	})
	err = r.send(ctx)
	return p.finish(c, err) != nil, err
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
