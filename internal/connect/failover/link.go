package failover

import (
	"context"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/resolver"
)

// route is the connections to one address. Calls use the current one. A spare one takes its place if it is ready while
// the current one is not, or if the pool promotes it.
type route struct {
	// Immutable.
	links   *links
	address resolver.Address

	// Protected by links.mu.
	current *link
	spare   *link       // may be nil
	timer   *time.Timer // starts another attempt to connect; see links.raceLocked and link.reconnectLocked
}

// link is a gRPC connection that reconnects when it is lost.
type link struct {
	// Immutable.
	route    *route
	conn     balancer.SubConn
	wasSpare bool

	socket  atomic.Pointer[socket] // the latest; nil if the application has its own dialer
	ready   atomic.Bool            // unusable is nil
	planned atomic.Bool            // it replaces a link that works

	// Protected by links.mu.
	unusable error // the error for the picker; nil if the link is ready
	closed   bool
	waits    bool // it is idle until route.timer connects it
	carrying carrying
}

type linkKey struct{}

func (r *route) connectLocked(spare bool) (_ *link, err error) {
	l := &link{route: r, wasSpare: spare, unusable: balancer.ErrNoSubConnAvailable}
	address := r.address
	address.Attributes = address.Attributes.WithValue(linkKey{}, linkAttribute{l})
	//lint:ignore SA1019 Only calls with several addresses are deprecated, and gRPC has no other way to open a connection.
	l.conn, err = r.links.conn.NewSubConn([]resolver.Address{address}, balancer.NewSubConnOptions{StateListener: l.update})
	if err != nil {
		return nil, err
	}
	l.conn.Connect()
	return l, nil
}

// linkAttribute passes a link to the dialer. Its method String keeps gRPC's log from reading the link.
type linkAttribute struct{ link *link }

func (linkAttribute) String() string { return "link" }

func (l *link) update(s balancer.SubConnState) {
	r, b := l.route, l.route.links
	b.mu.Lock()
	defer b.mu.Unlock()
	if l.closed {
		return
	}
	if l == r.current {
		r.stopTimerLocked()
	}
	l.ready.Store(s.ConnectivityState == connectivity.Ready)
	l.waits = false
	l.carrying.reset()
	switch state := s.ConnectivityState; {
	case state == connectivity.Connecting:
		if l == r.current {
			b.raceLocked(r, raceDelay, raceDelay, false)
		}
	case state == connectivity.Ready:
		l.unusable = nil
		if l == r.current {
			r.closeSpareLocked()
		}
	case l == r.spare:
		l.demote()
		r.closeSpareLocked()
	case state == connectivity.TransientFailure:
		l.demote()
		l.unusable = s.ConnectionError // until the link is ready, so that calls do not wait for each further attempt
	case state == connectivity.Idle:
		l.reconnectLocked()
	}
	if r.spare != nil && r.spare.unusable == nil && r.current.unusable != nil {
		r.promoteLocked()
	}
	b.publishLocked()
}

// reconnectLocked connects a current link that has lost its connection, or has waited after a failed attempt.
//
// A failed attempt costs a client as much as a heartbeat, and a dead member may stay dead for hours. So the attempts are as rare as the
// members' interval suggests, which also spreads the handshakes at a member that returns, and they pause during an overload. The link
// does not wait if no other one is ready (links.publishLocked), or if a call needs it (links.chooseLocked).
func (l *link) reconnectLocked() {
	p := l.route.links.pool.Load()
	if l.unusable == nil {
		l.unusable = balancer.ErrNoSubConnAvailable
	}
	if _, err := l.route.links.anyLocked(); err != nil || p == nil || p.budget.Interval() == 0 {
		l.waits = false
		l.conn.Connect()
		return
	}
	l.waits = true
	l.route.stopTimerLocked()
	l.route.timer = time.AfterFunc(rand.N(p.budget.Interval().Patience()+1), func() {
		isCongested := p.isCongested()
		l.route.links.mu.Lock()
		defer l.route.links.mu.Unlock()
		switch {
		case !l.waits:
		case isCongested:
			l.reconnectLocked()
		default:
			l.waits = false
			l.conn.Connect()
		}
	})
}

// hurryLocked ends the wait of reconnectLocked. The error of the last attempt is outdated, so calls wait for the new one.
func (l *link) hurryLocked() {
	if l.waits {
		l.waits, l.unusable = false, balancer.ErrNoSubConnAvailable
		l.conn.Connect()
	}
}

// openSpareLocked replaces the spare link with a new one, which prefers another address of the host.
func (r *route) openSpareLocked() {
	r.current.demote()
	if r.spare != nil {
		r.spare.demote()
		r.closeSpareLocked()
	}
	r.spare, _ = r.connectLocked(true) // it fails only if the ClientConn is closing
}

func (r *route) promoteLocked() {
	r.stopTimerLocked()
	r.current.closeLocked()
	r.current, r.spare = r.spare, nil
}

func (r *route) closeSpareLocked() {
	if r.spare != nil {
		r.spare.closeLocked()
		r.spare = nil
	}
}

func (r *route) stopTimerLocked() {
	if r.timer != nil {
		r.timer.Stop()
		r.timer = nil
	}
}

func (r *route) closeLocked() {
	r.stopTimerLocked()
	r.closeSpareLocked()
	r.current.closeLocked()
}

// closeLocked closes the connection once its pending calls have ended.
func (l *link) closeLocked() {
	l.closed, l.waits, l.unusable = true, false, ErrUnavailable
	l.ready.Store(false)
	l.carrying.reset()
	l.conn.Shutdown()
}

// openSpare returns a new link to the same address, or nil if l is nil or not ready. The caller must call settle on it.
func (l *link) openSpare() *link {
	if l == nil {
		return nil
	}
	l.route.links.mu.Lock()
	defer l.route.links.mu.Unlock()
	if l.unusable != nil {
		return nil
	}
	l.route.openSpareLocked()
	return l.route.spare
}

// settle promotes or closes a spare link, and reports whether it is the current one now.
func (l *link) settle(promote bool) bool {
	r := l.route
	r.links.mu.Lock()
	defer r.links.mu.Unlock()
	if l == r.spare {
		if promote {
			r.promoteLocked()
		} else {
			l.demote()
			r.closeSpareLocked()
		}
		r.links.publishLocked()
	}
	return !l.closed
}

// demote makes new connections prefer the other addresses of the link's host.
func (l *link) demote() {
	if s := l.socket.Load(); s != nil {
		s.pool.options.Dialer.Demote(s.RemoteAddr())
	}
}

// socket is the network connection of a link.
type socket struct {
	net.Conn
	pool     *Pool
	opened   time.Time
	received atomic.Int64 // time from opened until the last read
}

func (s *socket) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	if n > 0 {
		s.received.Store(int64(time.Since(s.opened)))
	}
	return n, err
}

func (s *socket) silence(now time.Time) time.Duration {
	return now.Sub(s.opened) - time.Duration(s.received.Load())
}

// WithDialer is grpc.WithContextDialer for a connection with the pool's DialOptions. It lets the pool distinguish a slow
// connection from a silent one, and avoid the failed addresses of a host.
func (p *Pool) WithDialer(dial func(context.Context, string) (net.Conn, error)) grpc.DialOption {
	return grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := dial(ctx, address)
		attribute, ok := credentials.ClientHandshakeInfoFromContext(ctx).Attributes.Value(linkKey{}).(linkAttribute)
		if err != nil || !ok {
			return conn, err
		}
		s := &socket{Conn: conn, pool: p, opened: time.Now()}
		attribute.link.socket.Store(s)
		return s, nil
	})
}
