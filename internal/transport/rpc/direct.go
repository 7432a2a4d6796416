package rpc

import (
	"context"
	"maps"
	"math"
	"net"
	"slices"
	"sync/atomic"

	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// Direct returns a connection for clients in this process, whose unary calls reach their handlers without HTTP/2. All services
// must be registered. A handler cannot tell such a call from one through a Pipe, but must not use grpc.SendHeader.
//
// pipe is a connection through a Pipe to the same server. It carries the streams, the calls with options other than grpc.Header
// and grpc.MaxCallRecvMsgSize, and those that a transport would reject, which so keep their errors.
func (s *Server) Direct(pipe grpc.ClientConnInterface) grpc.ClientConnInterface {
	addr := &net.UnixAddr{Net: "bufconn", Name: "bufconn"} // as a Pipe reports it
	from := peer.Peer{Addr: addr, LocalAddr: addr, AuthInfo: inPipe{}}
	return &directConn{ClientConnInterface: pipe, conn: &conn{server: s, options: &s.options, shared: true, peer: from}}
}

type directConn struct {
	grpc.ClientConnInterface
	conn *conn                // has no socket; the memory of the calls is charged to it
	head atomic.Pointer[head] // of the last call
}

// A directCall runs on a worker like any other call, because its caller must be able to leave before the handler returns.
type directCall struct {
	stream
	responseBytesMax int
	headers          []*metadata.MD // receive the header of the response
	aborted          atomic.Bool

	done     chan struct{} // closed when response or err is set
	response *buffer
	err      error
}

var (
	errDirectRefused = status.Error(codes.Unavailable, "grpc: too much request data is pending on this server: retry later")
	errDirectAborted = status.Error(codes.Unavailable, "grpc: the server has stopped")
)

func (d *directConn) Invoke(ctx context.Context, path string, in, out any, o ...grpc.CallOption) error {
	server := d.conn.server
	response, isMessage := out.(proto.Message)
	call := d.newCall(ctx, path, in, o)
	if call == nil || !isMessage || !server.addDirect(call) {
		return d.ClientConnInterface.Invoke(ctx, path, in, out, o...)
	}
	defer call.cancel(context.Canceled)
	server.workers.start(call)
	select {
	case <-ctx.Done():
		_ = call.Err() // so that the handler sees a deadline that has passed, not a cancellation
		return status.FromContextError(ctx.Err()).Err()
	case <-call.done:
	}

	for _, header := range call.headers {
		*header = call.header
	}
	if call.err != nil {
		return call.err
	}
	defer call.response.free()
	return call.unmarshal(call.response.b[prefixBytes:], response) // a direct call has no compressor
}

// newCall returns nil if the call must take the pipe.
func (d *directConn) newCall(ctx context.Context, path string, in any, options []grpc.CallOption) *directCall {
	m := d.conn.server.methods[path]
	if m == nil || m.unary == nil || ctx.Err() != nil {
		return nil
	}
	call := &directCall{stream: stream{c: d.conn, path: path, method: m}, responseBytesMax: math.MaxInt32}
	for _, option := range options {
		switch o := option.(type) {
		case grpc.StaticMethodCallOption:
		case grpc.MaxRecvMsgSizeCallOption:
			call.responseBytesMax = o.MaxRecvMsgSize
		case grpc.HeaderCallOption:
			call.headers = append(call.headers, o.HeaderAddr)
		default:
			return nil
		}
	}
	if call.head, call.requestID = d.headOf(ctx); call.head == nil {
		return nil
	}
	request, err := call.encode(in)
	if err != nil || messageLength(request.b) > d.conn.options.ReceiveBytesMax {
		return nil
	}
	call.received, call.urgent, call.done = request, d.conn.isUrgent(path, call.head), make(chan struct{})
	call.deadline, _ = ctx.Deadline()
	return call
}

// headOf returns the outgoing metadata of ctx, or nil if it is invalid or might exceed the limit once it is encoded.
func (d *directConn) headOf(ctx context.Context) (_ *head, requestID string) {
	md, _ := metadata.FromOutgoingContext(ctx)
	bytes := 0
	for name, values := range md {
		for _, value := range values {
			bytes += int(hpack.HeaderField{Name: name, Value: value}.Size())
		}
	}
	if bytes > int(d.conn.options.HeaderBytesMax)/2 || checkMetadata(md) != nil {
		return nil, ""
	}
	if ids := md[requestid.Header]; len(ids) == 1 {
		requestID = ids[0]
		delete(md, requestid.Header)
	}
	h := d.head.Load()
	if h == nil || !maps.EqualFunc(h.md, md, slices.Equal) { // Caller caches its result for each head
		h = &head{md: metadata.Join(md), bytes: bytes, urgent: md[extension.UrgentHeader] != nil}
		d.head.Store(h)
	}
	return h, requestID
}

func (call *directCall) run(w *worker) {
	defer close(call.done)
	defer call.c.server.removeDirect(call)
	if !call.hold() {
		call.err = errDirectRefused
		return
	}
	defer call.release()

	response, err := call.runUnary(w)
	if err == nil {
		err = call.assemble(response)
	}
	if call.pieces != nil {
		call.pieces.Close()
	}
	if err != nil && call.aborted.Load() {
		err = errDirectAborted
	}
	call.response, call.err = response, statusOf(err).Err()
}

// hold charges the connection for the request, unless it has reached its limit.
func (call *directCall) hold() bool {
	c := call.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.mayReceive(call.urgent) {
		c.server.metrics.refused.Inc()
		return false
	}
	c.charge(&call.stream, call.openBytes()+len(call.received.b))
	return true
}

func (call *directCall) release() {
	call.c.mu.Lock()
	defer call.c.mu.Unlock()
	call.closed = true
	call.c.charge(&call.stream, -call.charged)
}

// assemble appends the pieces to a response, unless it is too large for the caller.
func (call *directCall) assemble(response *buffer) error {
	size := messageLength(response.b)
	if size > call.responseBytesMax {
		return errMessageSize(size, call.responseBytesMax)
	}
	if call.pieces == nil {
		return nil
	}
	piece := newLargeBuffer()
	defer piece.free()
	response.b = slices.Grow(response.b, call.pieces.Bytes())
	for left := call.pieces.Bytes(); left > 0 && call.Err() == nil; {
		next, err := call.pieces.Next(piece.b)
		if err != nil {
			return err
		}
		if len(next) == 0 || len(next) > left {
			return errPieces
		}
		response.b, left = append(response.b, next...), left-len(next)
	}
	return call.Err()
}

// addDirect registers a call, unless the server is stopping.
func (s *Server) addDirect(call *directCall) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.draining {
		return false
	}
	s.mu.direct[call] = struct{}{}
	s.running.Add(1)
	return true
}

func (s *Server) removeDirect(call *directCall) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.direct, call)
	s.running.Done()
}

// abortDirect cancels all direct calls, and admits no more.
func (s *Server) abortDirect() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.draining = true
	for call := range s.mu.direct {
		call.aborted.Store(true)
		call.cancel(context.Canceled)
	}
}
