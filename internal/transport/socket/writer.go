package socket

import (
	"errors"
	"net"
)

const (
	// OfferMax is the size of the largest message for Offer: one TLS record.
	OfferMax = 16 << 10

	pieceBytes = 64 << 10       // bytes that Write passes on before it waits for the socket
	backlogMax = 4 * pieceBytes // more can only be TLS responses to a peer that does not read
)

var errBacklog = errors.New("the remote end is not reading")

// Writer writes to a connection that may use TLS, with or without waiting.
//
// TLS cannot resume a write that the socket has accepted in part. So once a Conn has a Writer, its Write never waits
// and keeps the remainder in a backlog, and the Writer waits for the socket above TLS. Only one goroutine at a time may
// use a Writer.
type Writer struct {
	top net.Conn
	c   *Conn
}

// NewWriter takes over all writing to top, which is a Conn or wraps one with a method NetConn, as tls.Conn does. For
// other connections it returns nil.
func NewWriter(top net.Conn) *Writer {
	for c := top; ; {
		switch beneath := c.(type) {
		case *Conn:
			beneath.out.Lock()
			defer beneath.out.Unlock()
			beneath.out.buffered = true
			return &Writer{top: top, c: beneath}
		case interface{ NetConn() net.Conn }:
			c = beneath.NetConn()
		default:
			return nil
		}
	}
}

// Offer takes all of p without waiting, and reports whether the socket has accepted it. If not, the caller must call
// Flush or Write before the next Offer.
func (w *Writer) Offer(p []byte) (sent bool, err error) {
	if _, err := w.top.Write(p); err != nil {
		return false, err
	}
	w.c.out.Lock()
	defer w.c.out.Unlock()
	return len(w.c.out.backlog) == 0, nil
}

// Write writes the backlog and p, and waits for the socket until the write deadline.
func (w *Writer) Write(p []byte) (n int, err error) {
	for {
		if err := w.Flush(); err != nil || n == len(p) {
			return n, err
		}
		written, err := w.top.Write(p[n:min(n+pieceBytes, len(p))])
		n += written
		if err != nil {
			return n, err
		}
	}
}

// Flush writes the backlog, and waits for the socket until the write deadline.
func (w *Writer) Flush() (err error) {
	out := &w.c.out
	out.Lock()
	defer out.Unlock()
	for len(out.backlog) > 0 && err == nil {
		b := out.backlog
		out.backlog, out.flushing = nil, true
		out.Unlock()
		_, err = w.c.Conn.Write(b)
		out.Lock()
	}
	out.flushing = out.flushing && err != nil // nothing may follow a gap
	return err
}

// Write implements net.Conn. It does not wait once the connection has a Writer.
func (c *Conn) Write(p []byte) (n int, err error) {
	out := &c.out
	out.Lock()
	if !out.buffered {
		out.Unlock()
		return c.Conn.Write(p)
	}
	defer out.Unlock()
	if len(out.backlog) == 0 && !out.flushing {
		if n, err = c.tryWrite(p); err != nil {
			return n, err
		}
	}
	if len(out.backlog)+len(p)-n > backlogMax {
		return n, c.failure("write", errBacklog)
	}
	out.backlog = append(out.backlog, p[n:]...)
	return len(p), nil
}
