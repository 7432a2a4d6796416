package listen

import (
	"crypto/tls"
	"net"

	"github.com/kvorum/kvorum/internal/transport/socket"
)

// plainSocket is a TCP or unix connection that can read and write without waiting.
type plainSocket struct {
	counted
	socket *socket.Conn
}

// newSocket returns c as a plainSocket if it is one.
func newSocket(c counted) net.Conn {
	c.Conn = socket.New(c.Conn)
	if s, ok := c.Conn.(*socket.Conn); ok {
		return &plainSocket{counted: c, socket: s}
	}
	return &c
}

func (s *plainSocket) ReadPooled(getBuffer func() []byte, putBuffer func()) (int, error) {
	n, err := s.socket.ReadPooled(getBuffer, putBuffer)
	s.received.Add(uint64(n))
	s.slot.touch()
	return n, err
}

func (s *plainSocket) TryWrite(p []byte) (int, error) {
	n, err := s.socket.TryWrite(p)
	s.sent.Add(uint64(n))
	return n, err
}

func (s *plainSocket) CloseWrite() error { return s.socket.CloseWrite() }

// NetConn is for socket.NewWriter.
func (s *plainSocket) NetConn() net.Conn { return s.socket }

// secureSocket is a TLS connection that can write small messages without waiting.
type secureSocket struct {
	*tls.Conn
	writer  *socket.Writer
	offered int // bytes at the start of the next Write that TryWrite has encrypted already
	first   [1]byte
}

// newSecureSocket returns c as a secureSocket if it is TLS over a socket.
func newSecureSocket(c net.Conn) net.Conn {
	if secured, ok := c.(*tls.Conn); ok {
		if w := socket.NewWriter(secured); w != nil {
			return &secureSocket{Conn: secured, writer: w}
		}
	}
	return c
}

func (s *secureSocket) underlying() net.Conn { return s.Conn }

// TryWrite writes all of p or reports that it wrote nothing. The caller must then pass p to Write.
func (s *secureSocket) TryWrite(p []byte) (int, error) {
	if len(p) > socket.OfferMax {
		return 0, nil
	}
	sent, err := s.writer.Offer(p)
	if !sent {
		s.offered = len(p)
		return 0, err
	}
	return len(p), nil
}

func (s *secureSocket) Write(p []byte) (int, error) {
	offered := s.offered
	s.offered = 0
	n, err := s.writer.Write(p[offered:])
	return offered + n, err
}

// ReadPooled waits for data without holding a buffer, by reading a single byte. TLS keeps the rest of the record for
// the next Read.
func (s *secureSocket) ReadPooled(getBuffer func() []byte, putBuffer func()) (int, error) {
	putBuffer()
	if n, err := s.Read(s.first[:]); n == 0 {
		return 0, err
	}
	return copy(getBuffer(), s.first[:]), nil
}
