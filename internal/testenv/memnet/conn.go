package memnet

import (
	"bytes"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// The times after which Linux gives up a connection whose packets are dropped.
const (
	connectTimeout    = 127 * time.Second // it is being opened
	keepaliveTimeout  = 150 * time.Second // it is idle, and has Go's default keepalives
	retransmitTimeout = 15 * time.Minute  // it has unacknowledged bytes
)

// A segment is one write on its way.
type segment struct {
	data    []byte // nil: the end of the stream
	arrival time.Time
}

// A conn is one end of a connection.
type conn struct {
	// Immutable once connected.
	n      *Network
	owner  *Process
	addr   netip.AddrPort
	peer   *conn
	dialed bool // by this end

	readable sync.Cond
	alarm    *time.Timer // wakes Read when it has to look again
	inbox    []segment
	deadline time.Time // of reads
	hung     bool
	lost     time.Time // since when packets are dropped; zero while they pass
	err      error     // why this end is closed
}

func newConn(owner *Process, addr netip.AddrPort) *conn {
	n := owner.host.n
	c := &conn{n: n, owner: owner, addr: addr}
	c.readable.L = &n.mu
	c.alarm = time.AfterFunc(0, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		c.readable.Broadcast()
	})
	n.conns[c] = true
	return c
}

// noteRoute updates the field lost after a fault has begun or ended.
func (c *conn) noteRoute() {
	if !c.hung && c.n.routes(c.owner.host, c.peer.owner.host) {
		c.lost = time.Time{}
	} else if c.lost.IsZero() {
		c.lost = time.Now()
	}
}

func (c *conn) Read(p []byte) (int, error) {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	for ; c.err == nil; c.readable.Wait() {
		if c.owner.host.frozen > 0 {
			continue
		}
		now, next := time.Now(), c.nextEvent()
		switch {
		case !c.deadline.IsZero() && !now.Before(c.deadline):
			return 0, c.failure("read", os.ErrDeadlineExceeded)
		case next.IsZero() || now.Before(next):
			c.wakeAt(next)
		case !c.lost.IsZero():
			c.close(syscall.ETIMEDOUT)
			return 0, c.failure("read", c.err)
		default:
			return c.receive(p)
		}
	}
	return 0, c.failure("read", c.err)
}

// nextEvent returns when the next segment arrives or the connection times out, or zero if neither is ahead.
func (c *conn) nextEvent() time.Time {
	switch {
	case !c.lost.IsZero() && len(c.peer.inbox) == 0:
		return c.lost.Add(keepaliveTimeout)
	case !c.lost.IsZero():
		return c.lost.Add(retransmitTimeout)
	case len(c.inbox) > 0 && c.peer.owner.host.frozen == 0:
		return c.inbox[0].arrival
	}
	return time.Time{}
}

// wakeAt sets the alarm to a time, which may be zero, or to the deadline if that is earlier.
func (c *conn) wakeAt(t time.Time) {
	if t.IsZero() || !c.deadline.IsZero() && c.deadline.Before(t) {
		t = c.deadline
	}
	if !t.IsZero() {
		c.alarm.Reset(time.Until(t))
	}
}

// receive reads from the first segment, which has arrived.
func (c *conn) receive(p []byte) (int, error) {
	first := &c.inbox[0]
	if first.data == nil {
		return 0, io.EOF
	}
	n := copy(p, first.data)
	if first.data = first.data[n:]; len(first.data) == 0 {
		c.inbox = c.inbox[1:]
	}
	return n, nil
}

func (c *conn) Write(p []byte) (int, error) {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	if c.err != nil {
		return 0, c.failure("write", c.err)
	}
	if c.dialed {
		c.owner.host.sent++
	}
	if percent := c.owner.host.resets + c.peer.owner.host.resets; percent > 0 && c.lost.IsZero() && c.n.random.IntN(100) < percent {
		c.close(syscall.ECONNRESET)
		c.peer.close(syscall.ECONNRESET)
	} else if len(p) > 0 {
		c.send(bytes.Clone(p))
	}
	return len(p), nil
}

func (c *conn) send(data []byte) {
	if c.peer.err != nil {
		return
	}
	delay := c.n.latency + time.Duration(c.n.random.Int64N(int64(c.n.latency)+1))
	delay += c.owner.host.distance + c.peer.owner.host.distance
	if c.n.outlier > 0 && c.n.random.IntN(outlierOdds) == 0 {
		delay += time.Duration(c.n.random.Int64N(int64(c.n.outlier)))
	}
	if c.dialed {
		delay += c.peer.owner.host.enqueue()
	}
	c.peer.inbox = append(c.peer.inbox, segment{data, time.Now().Add(delay)})
	if len(c.peer.inbox) == 1 {
		c.peer.wakeAt(c.peer.inbox[0].arrival)
	}
}

func (c *conn) Close() error {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	c.close(net.ErrClosed)
	return nil
}

func (c *conn) close(reason error) {
	if c.err != nil {
		return
	}
	c.err, c.inbox = reason, nil
	c.send(nil)
	c.alarm.Stop()
	c.readable.Broadcast()
	delete(c.n.conns, c)
}

func (c *conn) failure(op string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.addr) }
func (c *conn) RemoteAddr() net.Addr { return c.peer.LocalAddr() }

func (c *conn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }
func (c *conn) SetWriteDeadline(time.Time) error { return nil }

func (c *conn) SetReadDeadline(t time.Time) error {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	c.deadline = t
	c.readable.Broadcast()
	return nil
}
