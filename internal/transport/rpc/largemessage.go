package rpc

import "context"

// LargeMessage is a protobuf message of a streaming method that is encoded while the client reads
// it. It is never compressed, which gRPC allows for any message of a compressed stream.
type LargeMessage struct {
	Size int

	// Encode passes the Size bytes of the message to write, in pieces. write copies a piece, and waits
	// until the client's windows have taken it.
	Encode func(write func(piece []byte) error) error
}

// TakesLargeMessages reports whether the call that ctx belongs to accepts a LargeMessage in SendMsg.
func TakesLargeMessages(ctx context.Context) bool {
	_, ok := ctx.Value(callKey{}).(*transportStream)
	return ok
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
			c.resetCall(s, s.resetCode(err)) // a status cannot follow a part of a message
		}
		c.mu.Unlock()
		c.flush()
	}
	return err
}
