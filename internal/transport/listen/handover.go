package listen

import (
	"net"
	"sync"
)

// Handover is a listener of connections that another server has accepted and begun to
// read.
type Handover struct {
	// Immutable.
	addr   net.Addr
	ready  chan net.Conn
	closed chan struct{}
	close  func()
}

// NewHandover returns a Handover for connections that were accepted at addr.
func NewHandover(addr net.Addr) *Handover {
	r := &Handover{addr: addr, ready: make(chan net.Conn), closed: make(chan struct{})}
	r.close = sync.OnceFunc(func() { close(r.closed) })
	return r
}

// Add passes on a connection together with the bytes that were read from it.
func (r *Handover) Add(c net.Conn, read []byte) {
	c = &replay{Conn: c, head: read}
	select {
	case r.ready <- c:
	case <-r.closed:
		c.Close()
	}
}

// Accept waits for the next connection.
func (r *Handover) Accept() (net.Conn, error) {
	select {
	case c := <-r.ready:
		return c, nil
	case <-r.closed:
		return nil, net.ErrClosed
	}
}

// Addr returns the address at which the connections were accepted.
func (r *Handover) Addr() net.Addr { return r.addr }

// Close closes all connections that are added from now on.
func (r *Handover) Close() error {
	r.close()
	return nil
}
