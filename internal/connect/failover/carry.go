package failover

import (
	"context"
	"reflect"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/connect/callstream"
)

// A link may have a call stream, which carries unary calls at a lower cost (package callstream). The pool chooses the link of an
// attempt as usual, and uses its stream if that is open. No call waits for a stream: until the server has accepted one, and whenever the
// stream has not sent a call, the attempt is a unary call.

// CarryPolicy says when a link opens a call stream.
type CarryPolicy int

const (
	CarryNever    CarryPolicy = iota
	CarryWhenBusy             // after busyCalls calls of the application within busyTime, so that short commands and idle clients hold no stream
	CarryAlways               // with the first call; for tests
)

// A stream costs about as much as it saves in busyCalls calls, and stays open for at least twice busyTime.
const (
	busyCalls = 4
	busyTime  = 5 * time.Second
)

// reopenDelay is the time without a call stream after one has failed to open.
const reopenDelay = 10 * time.Second

// carrying is the call stream of a link's current connection. It is protected by links.mu.
type carrying struct {
	stream   *callstream.Stream // nil if none is running
	declined bool               // the server, or a balancer before it, does not carry calls
	since    time.Time          // when the count of calls began, or will begin after a failure
	calls    int
}

// reset is called when the connection changes. The calls on its stream continue.
func (k *carrying) reset() {
	if k.stream != nil {
		k.stream.Drain()
	}
	*k = carrying{}
}

// wantsStream counts a call that has found no stream, and reports whether one should be opened.
func (k *carrying) wantsStream(policy CarryPolicy, now time.Time) bool {
	if k.declined || now.Before(k.since) {
		return false
	}
	if now.Sub(k.since) > busyTime {
		k.since, k.calls = now, 0
	}
	k.calls++
	return k.calls >= busyCalls || policy == CarryAlways
}

// transmit sends one attempt of a unary call, and waits for its result.
func (p *Pool) transmit(c *call) error {
	r := c.request
	if stream, headers := p.streamFor(c); stream != nil {
		if err := stream.Invoke(c.ctx, r.method, headers, r.in, r.out, r.options...); err != callstream.ErrNotCarried {
			return err
		}
	}
	return r.invoke(c.ctx, r.method, r.in, r.out, r.conn, r.options...)
}

// streamFor picks the link of a call that suits a call stream. It returns the link's stream, if there is one, and the headers of the pick.
func (p *Pool) streamFor(c *call) (*callstream.Stream, metadata.MD) {
	if p.options.Carry == CarryNever || c.pin != (pin{}) || !suitsStream(c.request) {
		return nil, nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	b := p.mu.links
	if b == nil || c.conn != p.mu.conn {
		return nil, nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	l, headers, err := b.pickLocked(c, c.request.method)
	c.picked = l // a second pick would skip an endpoint of the rotation
	if err != nil {
		return nil, nil
	}
	isOccasional := c.background && p.options.Carry != CarryAlways // all machines of a fleet make a few such calls at once
	if l.carrying.stream == nil && !isOccasional && l.carrying.wantsStream(p.options.Carry, time.Now()) {
		p.openStreamLocked(l)
	}
	return l.carrying.stream, headers
}

// openStreamLocked requires the locks of both the pool and the balancer.
func (p *Pool) openStreamLocked(l *link) {
	stream, conn, b := callstream.New(), p.mu.conn, l.route.links
	l.carrying.stream = stream
	ctx := context.WithValue(p.ctx, callKey{}, &call{pool: p, pin: pin{spare: l}})
	p.running.Go(func() {
		err := stream.Run(ctx, conn)
		b.mu.Lock()
		defer b.mu.Unlock()
		if l.carrying.stream != stream {
			return
		}
		l.carrying = carrying{declined: status.Code(err) == codes.Unimplemented}
		if err != nil {
			l.carrying.since = time.Now().Add(reopenDelay)
		}
	})
}

// suitsStream reports whether a request is of a frequent kind whose response is usually small. Health checks remain unary calls, so that
// they test the connection and not the stream.
func suitsStream(r *request) bool {
	if r.method != pb.KV_Range_FullMethodName {
		rule := rules[r.method]
		return rule == takesID || rule == claims
	}
	read, isDecoded := r.in.(*pb.RangeRequest)
	if !isDecoded { // from the proxy
		read = new(pb.RangeRequest)
		if encoded := reflect.ValueOf(r.in); encoded.Kind() != reflect.Slice || proto.Unmarshal(encoded.Bytes(), read) != nil {
			return false
		}
	}
	return len(read.GetRangeEnd()) == 0 || read.CountOnly || read.Limit == 1
}
