package rpc

import (
	"golang.org/x/net/http2"
)

// LargeMessage is a protobuf message of a streaming method that is encoded while the client reads
// it. SendMsg takes it if TakesPieces reports true.
type LargeMessage struct {
	Size int

	// Encode passes the Size bytes of the message to write, in pieces. write copies a piece, and waits
	// until the client's windows have taken it.
	Encode func(write func(piece []byte) error) error
}

func (ss *serverStream) sendLarge(m *LargeMessage) error {
	s, c := ss.s, ss.s.c
	err := s.checkSendSize(m.Size)
	if s.head.codec != nil {
		err = errOtherEncoding
	}
	if err != nil {
		ss.fail(err)
		return err
	}
	prefix := make([]byte, prefixBytes)
	putLength(prefix, m.Size)
	left := m.Size
	err = m.Encode(func(piece []byte) error {
		if left -= len(piece); left < 0 {
			return errPieces
		}
		buf := newLargeBuffer()
		buf.b, prefix = append(append(buf.b, prefix...), piece...), nil
		return s.sendBuffer(buf)
	})
	if err == nil && left != 0 {
		err = errPieces
	}
	if err != nil {
		c.mu.Lock()
		if !s.closed {
			c.resetCall(s, http2.ErrCodeInternal) // a status cannot follow a part of a message
		}
		c.mu.Unlock()
		c.flush()
	}
	return err
}
