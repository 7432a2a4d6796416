package rpc

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Pieces is the rest of a large response, which is encoded while the client reads it. So the
// server holds one piece of the response, and not all of it.
type Pieces interface {
	// Bytes returns the size of all pieces together.
	Bytes() int

	// Held returns the size of the memory that is held until Close, besides the pieces.
	Held() int

	// Next appends the next piece to out, about as much as fits into its capacity. It
	// appends something if out is empty. It may wait for the disk.
	Next(out []byte) ([]byte, error)

	Close()
}

// piecesTimeouts is how many times Options.WriteTimeout the client may take to read all pieces. What they
// hold, such as a snapshot, may take more and more space the longer it is held.
const piecesTimeouts = 30

var errPieces = status.Error(codes.Internal, "grpc: the response size differs from the announced size")

// TakesPieces reports whether the Handler of a call, which may block, can use AnswerInPieces.
// A compressed response has to be complete before its length is known.
func TakesPieces(ctx context.Context) bool {
	t, ok := ctx.Value(callKey{}).(*transportStream)
	return ok && t.head.compressor == nil
}

// AnswerInPieces makes the response of a call continue with p after the bytes that its Handler
// returns. The server closes p, also if the Handler fails.
func AnswerInPieces(ctx context.Context, p Pieces) {
	ctx.Value(callKey{}).(*transportStream).pieces = p
}

// PiecesBytes returns the size of the pieces that follow the response of a Handler.
func PiecesBytes(ctx context.Context) int {
	if t, ok := ctx.Value(callKey{}).(*transportStream); ok {
		return (*stream)(t).piecesBytes()
	}
	return 0
}

func (s *stream) piecesBytes() int {
	if s.pieces == nil {
		return 0
	}
	return s.pieces.Bytes()
}

// sendPieces sends all but the last piece of a response that begins with buf. It returns
// the last one. After an error, the client receives no status if a part of the response was
// sent: see fail.
func (s *stream) sendPieces(buf *buffer) (*buffer, error) {
	err := s.holdPieces()
	if err != nil {
		buf.free()
		return nil, err
	}
	defer s.releasePieces()
	first := buf
	buf = newLargeBuffer()
	buf.b = append(buf.b, first.b...)
	first.free()
	end := time.Now().Add(piecesTimeouts * s.c.options.WriteTimeout)
	for left := s.pieces.Bytes(); err == nil; {
		before := len(buf.b)
		buf.b, err = s.pieces.Next(buf.b)
		left -= len(buf.b) - before
		switch {
		case err != nil:
		case left == 0:
			return buf, nil
		case left < 0 || len(buf.b) == 0:
			err = errPieces
		case time.Now().After(end):
			s.c.server.metrics.refused.Inc()
			err = errUnread
		default:
			err = s.sendBuffer(buf)
			buf = newLargeBuffer()
		}
	}
	buf.free()
	return nil, err
}

// holdPieces charges the connection for the memory of the pieces, unless it has reached its limit.
func (s *stream) holdPieces() error {
	c := s.c
	held := s.pieces.Held() + streamCallBytes
	c.mu.Lock()
	defer c.mu.Unlock()
	s.waitForClient()
	if !c.mayGrow(c.out.pending, c.options.PendingBytesMax) {
		c.server.metrics.refused.Inc()
		return errUnread
	}
	s.piecesHeld = held
	s.countPending()
	return nil
}

// releasePieces undoes a successful holdPieces.
func (s *stream) releasePieces() {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	s.piecesHeld = 0
	s.countPending()
}
