// Package callstream is the client's end of a call stream: one gRPC stream that carries many unary calls, in the format of package
// callwire. It never repeats a call, and does not choose a server.
//
// CS1: Invoke returns ErrNotCarried only if the server has not started the call, and never will.
// CS2: if the stream breaks, each call that may have been sent fails with the code Unavailable or Canceled, as a unary call does when
// its connection breaks. Its outcome is unknown.
//
// A caller adds its call to a queue, and waits for the result or the end of its context. The sender goroutine packs all queued calls
// into one message, and the receiver goroutine passes the responses to their callers.
//
// A caller must not wait in gRPC's SendMsg, which ignores its deadline. But SendMsg blocks only behind earlier messages that are not yet
// written. So if the server has read all of those, and no other call is open, the caller sends its own, and saves a goroutine switch.
package callstream

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/callwire"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/system/wake"
)

const (
	openTimeout = 10 * time.Second
	idleTimeout = 10 * time.Second // a stream without open calls ends after an interval of this length without a new one
)

// ErrNotCarried means that a call was not executed, and should be sent as a unary call.
var ErrNotCarried = errors.New("callstream: the call was not carried")

// DialOption marks a connection so that servers accept its call stream.
func DialOption() grpc.DialOption { return grpc.WithMaxHeaderListSize(callwire.DirectMark) }

// Stream is a call stream. It is safe for concurrent use.
type Stream struct {
	work     chan struct{} // capacity 1: the sender has something to send
	drained  chan struct{} // closed when the stream is draining and has no calls
	accepts  atomic.Bool   // the stream is open and not draining; changed under mu
	answered atomic.Int64  // calls that the last message of the server has ended
	peer     peer.Peer     // set before accepts

	out struct { // locked before mu, and while SendMsg runs
		sync.Mutex
		stream  grpc.ClientStream // set before accepts
		table   callwire.Table
		message []byte
	}

	mu struct {
		sync.Mutex
		calls    map[uint32]*call // the open calls, sent or not
		queue    []*call          // the calls to send, in order; may include some that have ended
		canceled []uint32         // the cancellations to send
		last     uint32           // number of the latest call
		newest   *call            // the last call of the last message; nil if that had none
		unread   bool             // the server may not have read the last message
		draining bool
		closed   bool // drained is closed
	}
}

// New returns a stream that carries calls once Run has opened it.
func New() *Stream {
	s := &Stream{work: make(chan struct{}, 1), drained: make(chan struct{})}
	s.mu.calls = map[uint32]*call{}
	return s
}

// Run opens the stream, and serves it until it has drained or broken, or ctx has ended. It returns an error only if the stream has not
// opened. The code is Unimplemented if the server has declined it.
func (s *Stream) Run(ctx context.Context, conn grpc.ClientConnInterface) error {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	running.Go(func() {
		select {
		case <-s.drained: // the server may be frozen, so the stream does not wait for its status
			cancel()
		case <-ctx.Done():
		}
	})

	opening := time.AfterFunc(openTimeout, cancel)
	stream, err := open(ctx, conn)
	opening.Stop()
	if err != nil {
		return err
	}
	if server, known := peer.FromContext(stream.Context()); known {
		s.peer = *server
	}
	s.out.stream = stream
	s.mu.Lock()
	s.accepts.Store(!s.mu.draining)
	s.mu.Unlock()

	running.Go(func() { s.send(ctx) })
	s.end(s.receive(stream))
	return nil
}

func open(ctx context.Context, conn grpc.ClientConnInterface) (grpc.ClientStream, error) {
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, callwire.Path, streamOptions...)
	if err != nil {
		return nil, err
	}
	header, err := stream.Header()
	if err == nil && len(header[extension.CallStreamHeader]) > 0 {
		return stream, nil
	}
	if err := stream.RecvMsg(new([]byte)); err != nil && err != io.EOF {
		return nil, err
	}
	return nil, status.Error(codes.Unimplemented, "the server does not carry calls")
}

// Drain makes the stream accept no further calls, and end after those that it has sent. It does not block.
func (s *Stream) Drain() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drainLocked()
}

func (s *Stream) drainLocked() {
	s.accepts.Store(false)
	s.mu.draining = true
	for _, c := range s.mu.queue {
		s.finishLocked(c, ErrNotCarried)
	}
	s.mu.queue = nil
	s.closeIfDrainedLocked()
}

func (s *Stream) closeIfDrainedLocked() {
	if s.mu.draining && len(s.mu.calls) == 0 && !s.mu.closed {
		s.mu.closed = true
		close(s.drained)
	}
}

// end ends all calls after the stream has ended with an error.
func (s *Stream) end(err error) {
	switch st := status.Convert(err); {
	case err == io.EOF:
		err = ErrNotCarried // RP4
	case st.Code() != codes.Unavailable && st.Code() != codes.Canceled: // a caller would take another code for the result of its call
		err = status.Error(codes.Unavailable, "the call stream has failed: "+st.Message())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drainLocked()
	for _, c := range s.mu.calls {
		s.finishLocked(c, err)
	}
}

// Invoke is grpc.ClientConn.Invoke, with further headers. It returns ErrNotCarried if the stream is not open, the call has a large
// request or needs a feature of gRPC, or the server has refused it.
func (s *Stream) Invoke(ctx context.Context, path string, headers metadata.MD, in, out any, options ...grpc.CallOption) error {
	if !s.accepts.Load() || ctx.Err() != nil {
		return ErrNotCarried
	}
	c := newCall(ctx, path, headers, in, out, options)
	if c == nil {
		return ErrNotCarried
	}
	switch open := s.enqueue(c); {
	case open == 0:
		return ErrNotCarried
	case open > 1 || !s.trySend():
		wake.Up(s.work)
	}
	select {
	case <-c.done:
	case <-ctx.Done():
		s.mu.Lock()
		s.cancelLocked(c, status.FromContextError(ctx.Err()).Err())
		s.mu.Unlock()
	}
	if c.err == ErrNotCarried {
		return c.err
	}
	return c.result(out, options, &s.peer)
}

// enqueue returns the number of open calls, or 0 if the stream does not accept the call.
func (s *Stream) enqueue(c *call) (open int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.draining {
		return 0
	}
	for s.mu.last++; s.mu.calls[s.mu.last] != nil; { // the numbers wrap around
		s.mu.last++
	}
	c.number = s.mu.last
	s.mu.calls[c.number] = c
	s.mu.queue = append(s.mu.queue, c)
	return len(s.mu.calls)
}

// finishLocked ends a call, unless it has ended already. Its caller then owns it.
func (s *Stream) finishLocked(c *call, err error) {
	if c.ended {
		return
	}
	c.ended, c.err, c.request = true, err, nil
	delete(s.mu.calls, c.number)
	close(c.done)
	s.closeIfDrainedLocked()
}

// cancelLocked ends a call before the server has, unless it has ended already.
func (s *Stream) cancelLocked(c *call, err error) {
	if c.sent && !c.ended {
		s.mu.canceled = append(s.mu.canceled, c.number)
		wake.Up(s.work)
	}
	s.finishLocked(c, err)
	if len(s.mu.queue) > 2*len(s.mu.calls) { // the sender is blocked, and most have ended
		s.mu.queue = slices.DeleteFunc(s.mu.queue, func(c *call) bool { return c.ended })
	}
}
