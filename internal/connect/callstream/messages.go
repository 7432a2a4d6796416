package callstream

import (
	"context"
	"math"
	"runtime"
	"time"

	"google.golang.org/grpc"
	grpcproto "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"

	"github.com/kvorum/kvorum/internal/protocol/callwire"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// streamOptions replace the limits that a connection sets for single calls.
var streamOptions = []grpc.CallOption{
	grpc.ForceCodecV2(bytesCodec{}), grpc.MaxCallSendMsgSize(callwire.MessageBytesMax), grpc.MaxCallRecvMsgSize(math.MaxInt32),
}

// bytesCodec passes messages as they are. It has the name of protobuf, which every server and balancer knows.
type bytesCodec struct{}

func (bytesCodec) Name() string { return grpcproto.Name }

func (bytesCodec) Marshal(v any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.Copy(*v.(*[]byte), mem.DefaultBufferPool())}, nil // gRPC writes it after SendMsg has returned
}

func (bytesCodec) Unmarshal(data mem.BufferSlice, v any) error {
	*v.(*[]byte) = data.Materialize()
	return nil
}

// send sends the queued calls and cancellations until the stream ends. It also ends a stream that is idle.
func (s *Stream) send(ctx context.Context) {
	idle := time.NewTicker(idleTimeout)
	defer idle.Stop()
	for last := uint32(0); ; {
		select {
		case <-ctx.Done():
			return
		case <-idle.C:
			s.mu.Lock()
			if s.mu.last == last && len(s.mu.calls) == 0 {
				s.drainLocked()
			}
			last = s.mu.last
			s.mu.Unlock()
		case <-s.work:
			if s.answered.Swap(0) > 1 {
				runtime.Gosched() // the other callers that have just received a response may add their next calls
			}
			s.out.Lock()
			s.sendNextLocked()
			s.out.Unlock()
		}
	}
}

// trySend sends the next message, unless that could block, or other callers are about to add their calls.
func (s *Stream) trySend() bool {
	if s.answered.Load() > 1 || !s.out.TryLock() {
		return false
	}
	defer s.out.Unlock()
	s.mu.Lock()
	mayBlock := s.mu.unread
	s.mu.Unlock()
	if !mayBlock {
		s.sendNextLocked()
	}
	return !mayBlock
}

// sendNextLocked sends one message, if there is anything to send. It requires s.out.
func (s *Stream) sendNextLocked() {
	out := &s.out
	if out.message = s.pack(out.message[:0], &out.table); len(out.message) > 0 && out.stream.SendMsg(&out.message) != nil {
		s.Drain() // RecvMsg returns the reason
	}
}

// packBytes is the size beyond which a message may have no room for another call and its method.
const packBytes = callwire.MessageBytesMax -
	(2*callwire.OverheadMax + callwire.MethodBytesMax + callwire.CallTextBytesMax + callwire.RequestBytesMax)

// pack appends the records of the next message.
func (s *Stream) pack(message []byte, table *callwire.Table) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	for ; len(s.mu.canceled) > 0 && len(message) <= packBytes; s.mu.canceled = s.mu.canceled[1:] {
		r := callwire.Record{Kind: callwire.Cancel, Call: s.mu.canceled[0]}
		message = r.Append(message)
	}
	var newest *call
	now, taken := time.Now(), 0
	for ; taken < len(s.mu.queue) && len(message) <= packBytes; taken++ {
		c := s.mu.queue[taken]
		r := callwire.Record{Kind: callwire.Call, Call: c.number, Text: c.text, Body: c.request}
		if !c.deadline.IsZero() {
			r.Timeout = c.deadline.Sub(now)
		}
		if c.ended || (!c.deadline.IsZero() && r.Timeout <= 0) { // in the second case, its context is about to end it
			continue
		}
		message, r.Value = table.Index(message, c.method)
		message, c.sent, newest = r.Append(message), true, c
	}
	if len(message) > 0 {
		s.mu.newest, s.mu.unread = newest, true
	}
	clear(s.mu.queue[:taken])
	if taken == len(s.mu.queue) {
		s.mu.queue = s.mu.queue[:0]
	} else {
		s.mu.queue = s.mu.queue[taken:]
	}
	if len(s.mu.queue)+len(s.mu.canceled) > 0 {
		wake.Up(s.work)
	}
	return message
}

// receive passes the server's records to their calls, and returns the error that has ended the stream.
func (s *Stream) receive(stream grpc.ClientStream) error {
	var message []byte
	for {
		if err := stream.RecvMsg(&message); err != nil {
			return err
		}
		if err := s.unpack(message); err != nil {
			return err
		}
	}
}

func (s *Stream) unpack(message []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	open := len(s.mu.calls)
	for len(message) > 0 {
		r, rest, err := callwire.Next(message)
		if err != nil {
			return err
		}
		message = rest
		c := s.mu.calls[r.Call]
		if c == nil {
			continue // it was canceled
		}
		switch r.Kind {
		case callwire.Header:
			c.header = r.Body
		case callwire.Data:
			if err := c.addPart(r.Body); err != nil {
				s.cancelLocked(c, err)
			}
		case callwire.End:
			c.trailer = r.Body
			if c == s.mu.newest {
				s.mu.newest, s.mu.unread = nil, false
			}
			s.finishLocked(c, statusOf(&r))
		case callwire.Refuse: // the server is stopping or at a limit, and would probably refuse the next call too
			s.finishLocked(c, ErrNotCarried)
			s.drainLocked()
		default:
			return callwire.ErrMalformed
		}
	}
	s.answered.Store(int64(open - len(s.mu.calls)))
	return nil
}
