package listen

import "net"

// replay is a connection from which something was read already: its Read returns
// that again. It hides TLS from net/http, which would look for a handshake of its
// own.
type replay struct {
	net.Conn
	head []byte
}

// newReplay returns c as if head had not been read. It remains a nonblocking
// socket if c is one.
func newReplay(c net.Conn, head []byte) net.Conn {
	r := replay{Conn: c, head: head}
	if s, ok := c.(nonblocking); ok {
		return &replaySocket{replay: r, nonblocking: s}
	}
	return &r
}

func (c *replay) Read(p []byte) (int, error) {
	if len(c.head) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.head)
	if c.head = c.head[n:]; len(c.head) == 0 {
		c.head = nil // free the buffer, since connections are long-lived
	}
	return n, nil
}

func (c *replay) underlying() net.Conn { return c.Conn }

// NetConn is for socket.NewWriter.
func (c *replay) NetConn() net.Conn { return c.Conn }

// nonblocking is a connection that can read and write without waiting, as a
// socket can. Package rpc uses it.
type nonblocking interface {
	TryWrite(p []byte) (int, error)
	ReadPooled(getBuffer func() []byte, putBuffer func()) (int, error)
	CloseWrite() error
}

type replaySocket struct {
	replay
	nonblocking
}

func (c *replaySocket) ReadPooled(getBuffer func() []byte, putBuffer func()) (int, error) {
	if len(c.head) > 0 {
		return c.Read(getBuffer())
	}
	return c.nonblocking.ReadPooled(getBuffer, putBuffer)
}
