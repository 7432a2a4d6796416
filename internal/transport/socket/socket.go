// Package socket reads and writes TCP and unix connections with as few goroutine and thread switches as possible.
//
// At a steady request rate, waking threads costs a member more than its work does. So the goroutine that has a small
// message sends it itself, which is only safe if the write cannot block, not even under TLS.
package socket

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
)

// Conn is a connection that can read and write without waiting.
type Conn struct {
	net.Conn
	raw syscall.RawConn

	in struct {
		sync.Mutex
		try       func(fd uintptr) (done bool) // allocated once
		b         []byte                       // nil: from getBuffer
		getBuffer func() []byte
		putBuffer func()
		n         int
		err       error
	}

	out struct {
		sync.Mutex                  // never held while waiting for the socket
		try        func(fd uintptr) // allocated once
		b          []byte
		n          int
		err        error

		buffered bool   // a Writer owns the connection
		backlog  []byte // what the socket has not accepted yet
		flushing bool   // the Writer is sending an earlier backlog
	}
}

// New returns c as a *Conn, or unchanged if it is not a socket or this system has no nonblocking sockets.
func New(c net.Conn) net.Conn {
	beneath, ok := c.(syscall.Conn)
	if !ok || !supported {
		return c
	}
	raw, err := beneath.SyscallConn()
	if err != nil {
		return c
	}
	s := &Conn{Conn: c, raw: raw}
	s.in.try, s.out.try = s.readOnce, s.writeAvailable
	return s
}

// Read implements net.Conn.
func (c *Conn) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	return c.read(p, nil, nil)
}

// ReadPooled waits until it can read. It calls getBuffer for a buffer before it tries, and putBuffer before it waits,
// so that an idle connection needs no buffer.
func (c *Conn) ReadPooled(getBuffer func() []byte, putBuffer func()) (int, error) {
	return c.read(nil, getBuffer, putBuffer)
}

func (c *Conn) read(b []byte, getBuffer func() []byte, putBuffer func()) (int, error) {
	in := &c.in
	in.Lock()
	defer in.Unlock()
	in.b, in.getBuffer, in.putBuffer, in.n, in.err = b, getBuffer, putBuffer, 0, nil
	err := c.raw.Read(in.try)
	in.b = nil
	if err == nil {
		return in.n, in.err
	}
	return 0, c.failure("read", errors.Unwrap(err))
}

func (c *Conn) readOnce(fd uintptr) bool {
	in := &c.in
	b := in.b
	if b == nil {
		b = in.getBuffer()
	}
	n, err := read(fd, b)
	for err == syscall.EINTR {
		n, err = read(fd, b)
	}
	switch {
	case err == syscall.EAGAIN:
		if in.b == nil {
			in.putBuffer()
		}
		return false
	case err != nil:
		in.err = c.failure("read", os.NewSyscallError("read", err))
	case n == 0:
		in.err = io.EOF
	default:
		in.n = n
	}
	return true
}

// TryWrite writes what the system accepts at once, which may be nothing. It ignores the write deadline.
func (c *Conn) TryWrite(p []byte) (int, error) {
	c.out.Lock()
	defer c.out.Unlock()
	return c.tryWrite(p)
}

func (c *Conn) tryWrite(p []byte) (int, error) {
	out := &c.out
	out.b, out.n, out.err = p, 0, nil
	err := c.raw.Control(out.try)
	out.b = nil
	if err != nil {
		return 0, c.failure("write", errors.Unwrap(err))
	}
	return out.n, out.err
}

func (c *Conn) writeAvailable(fd uintptr) {
	for out := &c.out; out.n < len(out.b); {
		switch n, err := write(fd, out.b[out.n:]); err {
		case nil:
			out.n += n
		case syscall.EINTR:
		case syscall.EAGAIN:
			return
		default:
			out.err = c.failure("write", os.NewSyscallError("write", err))
			return
		}
	}
}

// CloseWrite closes the connection for writing.
func (c *Conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// failure returns the error that package net would.
func (c *Conn) failure(op string, err error) error {
	return &net.OpError{Op: op, Net: c.LocalAddr().Network(), Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}
