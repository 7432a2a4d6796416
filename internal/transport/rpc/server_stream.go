package rpc

import (
	"context"
	"io"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/metadata"
)

// run calls the handler and sends its result.
func (s *stream) run(w *worker) {
	c := s.c
	defer c.running.Done()
	if s.method.unary == nil {
		err := s.runStream()
		c.mu.Lock()
		c.respond(s, nil, nil, err)
		s.dropReceived()
		c.mu.Unlock()
		c.flushSoon()
		return
	}

	buf, err := s.runUnary(w)
	c.handling.Add(-1)
	if s.pieces != nil {
		if err == nil {
			buf, err = s.sendPieces(buf)
		}
		s.pieces.Close()
	}
	c.mu.Lock()
	if err == nil {
		c.respond(s, buf.b, buf, nil)
	} else {
		c.respond(s, nil, nil, err)
	}
	c.mu.Unlock()
	c.flushSoon()
}

func (s *stream) runUnary(w *worker) (*buffer, error) {
	// The request is complete, so no other goroutine uses s.received any more.
	in := s.received.b[s.at:]
	defer s.dropReceived()

	if s.method.handle != nil && s.head.codec == nil {
		return s.runHandler(in)
	}
	w.call, w.in = s, in
	reply, err := s.method.unary.Handler(s.method.impl, s, w.decode, s.c.options.UnaryInterceptor)
	w.call, w.in = nil, nil
	if err != nil {
		return nil, err
	}
	return s.encode(reply)
}

func (s *stream) runHandler(in []byte) (*buffer, error) {
	in, err := s.unpack(in)
	if err != nil {
		return nil, err
	}
	buf := newBuffer()
	buf.b = append(buf.b, make([]byte, prefixBytes)...)
	out, next, err := s.method.handle(s, in, buf.b, true)
	must(next == Answer, "a handler that may block answers")
	if err == nil {
		buf.b = out
		err = s.finishMessage(buf)
	}
	if err != nil {
		buf.free()
		return nil, err
	}
	return buf, nil
}

func (s *stream) runStream() error {
	if s.method.http != nil {
		return s.runHTTP()
	}
	ss := &serverStream{s: s}
	if intercept := s.c.options.StreamInterceptor; intercept != nil {
		return intercept(s.method.impl, ss, s.method.info, s.method.stream.Handler)
	}
	return s.method.stream.Handler(s.method.impl, ss)
}

// serverStream implements grpc.ServerStream.
type serverStream struct {
	s        *stream
	received bool // a message was received
}

func (ss *serverStream) Context() context.Context { return ss.s }

func (ss *serverStream) SetHeader(md metadata.MD) error {
	if err := checkMetadata(md); err != nil {
		return err
	}
	return (*transportStream)(ss.s).SetHeader(md)
}

func (ss *serverStream) SendHeader(md metadata.MD) error {
	if err := checkMetadata(md); err != nil {
		return err
	}
	return (*transportStream)(ss.s).SendHeader(md)
}

func (ss *serverStream) SetTrailer(md metadata.MD) { _ = (*transportStream)(ss.s).SetTrailer(md) }

// SendMsg sends a message, or all of Messages, and waits until the client's windows have
// taken it.
func (ss *serverStream) SendMsg(m any) error {
	if large, ok := m.(*LargeMessage); ok {
		return ss.sendLarge(large)
	}
	s := ss.s
	var buf *buffer
	var err error
	if all, many := m.(*Messages); many {
		buf, err = s.finishAll(all)
	} else {
		buf, err = s.encode(m)
	}
	if err != nil {
		ss.fail(err)
		return err
	}
	if buf == nil {
		return nil
	}
	return s.sendBuffer(buf)
}

// sendBuffer sends messages, or a part of one, and waits until the client's windows have taken them.
func (s *stream) sendBuffer(buf *buffer) error {
	c := s.c
	c.mu.Lock()
	if s.closed || s.answered || s.ending.ended() {
		c.mu.Unlock()
		buf.free()
		return s.closedError()
	}
	c.send(s, buf.b, buf)
	c.mu.Unlock()
	c.flushSoon()
	return s.awaitSent()
}

// awaitSent waits until the client's windows have taken all that the call sends.
func (s *stream) awaitSent() error {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	for len(s.sending) > 0 && !s.ending.ended() {
		s.cond.toSend.Wait()
	}
	if s.closed || len(s.sending) > 0 {
		return s.closedError()
	}
	return nil
}

// RecvMsg waits for the next message. It stores all that have arrived in Messages.
func (ss *serverStream) RecvMsg(m any) error {
	all, many := m.(*Messages)
	if many {
		all.clear()
	}
	b, err := ss.receive(many)
	ss.s.c.flush() // the client may be waiting for a window
	switch {
	case err != nil:
	case many:
		err = ss.s.fill(all, b)
	default:
		err = ss.s.decode(b.b, m)
		b.free()
	}
	if err != nil && err != io.EOF {
		ss.fail(err)
	}
	return err
}

// fail ends the call because of an invalid message.
func (ss *serverStream) fail(err error) {
	s, c := ss.s, ss.s.c
	c.mu.Lock()
	c.fail(s, err)
	c.mu.Unlock()
	c.flush()
}

// receive returns the next message with its prefix, or all that have arrived.
func (ss *serverStream) receive(many bool) (*buffer, error) {
	s, c := ss.s, ss.s.c
	c.mu.Lock()
	defer c.mu.Unlock()
	c.charge(s, s.openBytes()+s.bufferedBytes()-s.charged) // the handler has finished with the last message
	n, err := ss.awaitMessage()
	if err != nil {
		return nil, err
	}
	if many {
		n = s.wholeMessages()
	}
	buf := s.takeReceived(n)
	if s.granted > 0 {
		c.returnGrant(s)
	}
	c.refill(s)
	ss.received = true
	if ss.s.method.stream.ClientStreams {
		return buf, nil
	}

	// The method expects a single message.
	switch n, err := ss.awaitMessage(); {
	case err == io.EOF:
		return buf, nil
	case n > 0:
		err = errManyMessages
		fallthrough
	default:
		buf.free()
		return nil, err
	}
}

// awaitMessage waits for a complete message and returns its length, with its prefix, or
// io.EOF if the client has ended the stream. c.mu is held, but not while waiting.
func (ss *serverStream) awaitMessage() (int, error) {
	s, c := ss.s, ss.s.c
	for {
		if s.closed || s.ending.ended() {
			return 0, s.closedError()
		}
		b := s.unread()
		if len(b) >= prefixBytes {
			n, err := s.checkPrefix(b)
			if err != nil {
				return 0, err
			}
			if len(b) >= prefixBytes+n {
				return prefixBytes + n, nil
			}
			if !s.receivedAll {
				c.growWindow(s, prefixBytes+n-len(b))
			}
		}
		if s.receivedAll {
			switch {
			case len(b) > 0:
				return 0, errTruncated
			case !ss.received && !s.method.stream.ClientStreams:
				return 0, errNoMessage
			}
			return 0, io.EOF
		}
		if err := s.cond.interruption; err != nil {
			return 0, err
		}
		s.awaitData()
	}
}

// InterruptReceive makes RecvMsg fail the call with an error instead of waiting for the client. Any goroutine may call it.
func (t *transportStream) InterruptReceive(err error) {
	t.c.mu.Lock()
	defer t.c.mu.Unlock()
	if t.cond != nil {
		t.cond.interruption = err
		t.cond.toReceive.Broadcast()
	}
}

// awaitData waits until the client may have sent something. c.mu is held, but not
// while waiting.
func (s *stream) awaitData() {
	c := s.c
	if c.canWrite() && !c.out.writing {
		c.mu.Unlock()
		c.flush() // the client may be waiting for a window
		c.mu.Lock()
		return
	}
	s.cond.toReceive.Wait()
}

// ResetUnread ends a streaming call whose client has stopped reading, and unblocks its SendMsg. The other calls of the
// connection, which may belong to other clients of a proxy, continue. Any goroutine may call it.
func ResetUnread(ctx context.Context) {
	t, ok := ctx.Value(callKey{}).(*transportStream)
	if !ok {
		return
	}
	s, c := (*stream)(t), t.c
	c.mu.Lock()
	if !s.closed {
		c.server.metrics.refused.Inc()
		c.resetCall(s, http2.ErrCodeEnhanceYourCalm)
	}
	c.mu.Unlock()
	c.flush()
}
