package web

import (
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// conn is one connection.
type conn struct {
	server *Server
	net    net.Conn
	host   string // the last host that AllowsHost has allowed

	idle  atomic.Bool
	first [idleBytes]byte // buffer of an idle connection

	wait atomic.Pointer[waiter] // the client's long poll; nil: none
}

// serve handles requests until the connection ends. It returns true if it has passed the
// connection on, because a request is for another server.
func (c *conn) serve() (given bool) {
	for {
		n, err := c.awaitInput()
		if err != nil {
			c.disconnect()
			return false
		}
		if w := c.wait.Load(); w != nil {
			<-w.done // further requests wait until the long poll has ended
			if w.broken {
				return false
			}
		}
		b := buffers.Get().(*buffer)
		over, given := c.respond(b, copy(b.in[:], c.first[:n]))
		b.free()
		if over {
			return given
		}
		if c.server.stopping.Load() && c.wait.Load() == nil {
			return false
		}
	}
}

// awaitInput waits for the first bytes of a request.
func (c *conn) awaitInput() (n int, err error) {
	c.idle.Store(true)
	defer c.idle.Store(false)
	if c.server.stopping.Load() && c.wait.Load() == nil {
		return 0, net.ErrClosed
	}
	for n == 0 && err == nil {
		n, err = c.net.Read(c.first[:])
	}
	if n > 0 {
		err = nil // the next read returns it again
	}
	return n, err
}

// closeIdle closes a connection without a request or long poll.
func (c *conn) closeIdle() {
	if c.idle.Load() && c.wait.Load() == nil {
		c.net.Close()
	}
}

// respond handles all requests that have begun in b. over means that no more can be
// read here: the connection has ended or was passed on.
func (c *conn) respond(b *buffer, filled int) (over, given bool) {
	var r Request
	limited := false // a read deadline is set
	for at := 0; at < filled; {
		v, size := parse(b.in[at:filled], &r, c.server.o.Handler.Takes)
		if limited == (v != partial) {
			if limited = !limited; c.limit(limited) != nil {
				return true, false
			}
		}
		switch {
		case v == unsupported, v == complete && !c.allowsHost(r.host), v == partial && (size > len(b.in) || filled-at == len(b.in)):
			c.server.o.Handover(c.net, append([]byte(nil), b.in[at:filled]...))
			return true, true
		case v == partial:
			filled = copy(b.in[:], b.in[at:filled])
			at = 0
			n, err := c.net.Read(b.in[filled:])
			if filled += n; err != nil {
				return true, false
			}
			continue
		}
		at += size
		var wait Wait
		r.From = c.net.RemoteAddr()
		b.out, wait = c.server.o.Handler.Answer(c.server.ctx, &r, b.out[:0])
		if _, err := c.net.Write(b.out); err != nil {
			if wait != nil {
				wait.Close()
			}
			return true, false
		}
		if wait == nil {
			continue
		}
		w := c.begin(wait)
		if at == filled {
			return false, false
		}
		<-w.done
		if w.broken {
			return true, false
		}
	}
	return false, false
}

// allowsHost calls AllowsHost only if the host has changed, which is rare.
func (c *conn) allowsHost(host []byte) bool {
	allows := c.server.o.AllowsHost
	if allows == nil || string(host) == c.host {
		return true
	}
	name := string(host)
	if !allows(c.net, name) {
		return false
	}
	c.host = name
	return true
}

// limit sets the read deadline for the rest of a request, or removes it.
func (c *conn) limit(limited bool) error {
	var deadline time.Time
	if limited {
		deadline = time.Now().Add(requestTimeout)
	}
	return c.net.SetReadDeadline(deadline)
}

// waiter is a long poll. Only one of its goroutines sends at a time; state holds which
// work there is for it.
type waiter struct {
	conn  *conn
	done  chan struct{} // closed at the end
	state atomic.Int32  // quiet, sending or pending: see wake

	mu     sync.Mutex // held while sending
	wait   Wait       // nil: the long poll has ended
	broken bool       // the connection has failed; read after done
}

const (
	quiet   = iota
	sending // a goroutine is checking for events to send
	pending // like sending, but the goroutine must check once more
)

func (c *conn) begin(wait Wait) *waiter {
	w := &waiter{conn: c, done: make(chan struct{}), wait: wait}
	c.wait.Store(w)
	wait.Notify(w.wake)
	w.wake() // events may be available already
	return w
}

// wake starts a goroutine that sends what is new, unless one is running. It does not wait.
func (w *waiter) wake() {
	for {
		switch was := w.state.Load(); {
		case was == pending:
			return
		case !w.state.CompareAndSwap(was, was+1):
		case was == quiet:
			// The connection counts in running, or disconnect is waiting for w.mu.
			w.conn.server.running.Add(1)
			go w.send()
			return
		default:
			return
		}
	}
}

func (w *waiter) send() {
	defer w.conn.server.running.Done()
	w.mu.Lock()
	defer w.mu.Unlock()
	for w.wait != nil {
		b := buffers.Get().(*buffer)
		var done bool
		b.out, done = w.wait.Next(b.out[:0])
		var err error
		if len(b.out) > 0 {
			_, err = w.conn.net.Write(b.out)
		}
		more := len(b.out) > 0
		b.free()
		if done || err != nil {
			w.end(err != nil)
			return
		}
		if more {
			continue
		}
		if w.state.CompareAndSwap(sending, quiet) {
			return
		}
		w.state.Store(sending)
	}
}

// end ends the long poll. w.mu is held.
func (w *waiter) end(broken bool) {
	w.wait.Close()
	w.wait, w.broken = nil, broken
	w.conn.wait.Store(nil) // before the client can start another one
	close(w.done)
	if broken {
		w.conn.net.Close()
	} else if w.conn.server.stopping.Load() {
		w.conn.closeIdle()
	}
}

// disconnect ends the long poll of a client that has disconnected.
func (c *conn) disconnect() {
	w := c.wait.Load()
	if w == nil {
		return
	}
	c.net.Close() // so that a goroutine that writes cannot block
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.wait != nil {
		w.end(true)
	}
}
