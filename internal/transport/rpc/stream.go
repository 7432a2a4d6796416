package rpc

import (
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// stream is a call or an HTTP request. It is also the context of its handler.
type stream struct {
	// Immutable.
	c         *conn
	id        uint32
	path      string
	method    *method
	head      *head
	requestID string
	position  string    // of a carried call; otherwise it is in head
	deadline  time.Time // zero: none
	urgent    bool      // see Options.UrgentMethods

	carrier *carrier    // set for a call stream, and for the calls that it carries
	defined *definition // set for a carried call, whose id is its number in the carrier

	ending ending
	kept   any     // see Keep
	caller *caller // see Caller

	withID atomic.Pointer[metadata.MD] // the result of metadata, once it is needed

	// Guarded by c.mu.
	closed       bool // nothing can be sent or received any more
	abandoned    bool // closed before its handler has returned
	handling     bool // a handler runs or is about to
	ended        bool // the last frame of an HTTP response was sent
	charged      int  // bytes that the call holds: see memory.go
	handlerBytes int  // the part of charged that the handler has reported: see SetHeldBytes

	received      *buffer // bytes that the handler has not received yet; nil: none
	at            int     // received.b[at:] is unread
	receivedAll   bool    // the client has ended the stream
	receivedBytes int64   // total size of the body so far
	receiveWindow int     // bytes that the client may send
	granted       int     // extra window granted for one large message, in bytes
	wanted        int     // grant that the stream waits for

	header, trailer metadata.MD
	headerSent      bool
	sending         []byte  // the rest of a message, waiting for windows
	sendingBuffer   *buffer // the buffer of that message
	piecesHeld      int     // memory of the pieces besides their buffer, while sendPieces runs
	pendingBytes    int     // the stream's part of output.pending; see countPending
	sendWindow      int     // bytes that the server may send
	queued          bool    // the stream is in the output queue
	next            *stream // next stream in the output queue
	answered        bool    // the status will follow the messages
	status          *status.Status
	pieces          Pieces // the rest of a unary response; nil if the handler returned all of it

	cond *conditions // nil: the handler does not wait for the client
}

// conditions wake the handler of a stream.
type conditions struct {
	toReceive, toSend sync.Cond // both use c.mu
	interruption      error     // see InterruptReceive; guarded by c.mu
}

// waitForClient has to be called before a handler waits for the client. The handler need not look at
// the context meanwhile. c.mu is held.
func (s *stream) waitForClient() {
	s.cond = &conditions{}
	s.cond.toReceive.L, s.cond.toSend.L = &s.c.mu, &s.c.mu
	s.ending.Lock()
	defer s.ending.Unlock()
	s.watchDeadline()
}

// wake makes a waiting handler check the stream again. c.mu is held.
func (s *stream) wake() {
	if s.cond != nil {
		s.cond.toReceive.Broadcast()
		s.cond.toSend.Broadcast()
	}
}

// mustBeRead reports whether the client has to read the stream's messages within Options.WriteTimeout.
func (s *stream) mustBeRead() bool { return s.method.unary != nil || s.isCarrier() }

// lengthMatches reports whether the body agrees with the content length so far. c.mu is
// held.
func (s *stream) lengthMatches() bool {
	promised := s.head.contentLength
	moreMayFollow := s.receivedBytes < promised && !s.receivedAll
	return promised < 0 || s.receivedBytes == promised || moreMayFollow
}

// closedStreams remembers the last closed streams. If the client had ended a stream, a
// further frame for it is an error. Otherwise the client may have sent the frame before
// it knew of the end.
type closedStreams struct {
	ids  []uint32 // stream IDs, which are odd; the lowest bit is set if the client had not ended the stream
	next int      // index of the oldest ID, once ids has closedMax entries
}

const closedMax = 64

func (g *closedStreams) add(id uint32, early bool) {
	id &^= 1
	if early {
		id |= 1
	}
	if len(g.ids) < closedMax {
		g.ids = append(g.ids, id)
		return
	}
	g.ids[g.next] = id
	g.next = (g.next + 1) % closedMax
}

func (g *closedStreams) find(id uint32) (early, known bool) {
	for _, other := range g.ids {
		if other|1 == id {
			return other == id, true
		}
	}
	return false, false
}

// unread returns the received bytes that the handler has not seen. c.mu is held.
func (s *stream) unread() []byte {
	if s.received == nil {
		return nil
	}
	return s.received.b[s.at:]
}

// takeReceived removes the first n unread bytes and returns them. c.mu is held.
func (s *stream) takeReceived(n int) *buffer {
	if whole := s.received; s.at == 0 && n == len(whole.b) {
		s.received = nil
		return whole
	}
	buf := newBuffer()
	buf.b = append(buf.b, s.unread()[:n]...)
	if s.at += n; s.at == len(s.received.b) {
		s.dropReceived()
	}
	return buf
}

// dropReceived removes all received bytes.
func (s *stream) dropReceived() {
	s.received.free()
	s.received, s.at = nil, 0
}

// appendReceived adds a piece of the request body. c.mu is held.
func (s *stream) appendReceived(b []byte) {
	before := s.bufferedBytes()
	if s.received == nil {
		s.received = newBuffer()
	}
	if s.at > 0 && len(s.received.b)+len(b) > cap(s.received.b) {
		s.received.b = s.received.b[:copy(s.received.b, s.received.b[s.at:])]
		s.at = 0
	}
	if have := len(s.received.b); have+len(b) > cap(s.received.b) {
		// The buffer doubles, since append would copy a large message five times. The window bounds what can still arrive.
		more := len(b) + max(0, min(have-len(b), s.receiveWindow))
		s.received.b = append(make([]byte, 0, have+more), s.received.b...)
	}
	s.received.b = append(s.received.b, b...)
	s.c.charge(s, s.bufferedBytes()-before)
}

// bufferedBytes is the charge for the unread part of the request. A large buffer counts with its capacity, which can be twice
// its content. c.mu is held.
func (s *stream) bufferedBytes() int {
	if s.received != nil && cap(s.received.b) > bufferMax {
		return cap(s.received.b)
	}
	return len(s.unread())
}

// transportStream implements grpc.ServerTransportStream, for grpc.SetHeader and others.
type transportStream stream

func (t *transportStream) Method() string { return t.path }

var (
	errHeaderLate  = status.Error(codes.Internal, "transport: the stream is done or WriteHeader was already called")
	errHeaderTwice = status.Error(codes.Internal, "transport: SendHeader called multiple times")
)

func (t *transportStream) SetHeader(md metadata.MD) error {
	if md.Len() == 0 {
		return nil
	}
	t.c.mu.Lock()
	defer t.c.mu.Unlock()
	if t.headerSent || t.closed {
		return errHeaderLate
	}
	t.header = metadata.Join(t.header, md)
	return nil
}

func (t *transportStream) SendHeader(md metadata.MD) error {
	s := (*stream)(t)
	t.c.mu.Lock()
	if t.closed {
		t.c.mu.Unlock()
		return s.closedError()
	}
	if t.headerSent {
		t.c.mu.Unlock()
		return errHeaderTwice
	}
	if md.Len() > 0 {
		t.header = metadata.Join(t.header, md)
	}
	sent := t.c.sendHeader(s)
	t.c.mu.Unlock()
	t.c.flush()
	if !sent {
		return errHeaderSize
	}
	return nil
}

func (t *transportStream) SetTrailer(md metadata.MD) error {
	if md.Len() == 0 {
		return nil
	}
	t.c.mu.Lock()
	defer t.c.mu.Unlock()
	t.trailer = metadata.Join(t.trailer, md)
	return nil
}

// closedError returns the error of a handler that uses a closed stream.
func (s *stream) closedError() error {
	err := s.Err()
	if err == nil {
		return status.Error(codes.Canceled, "context canceled")
	}
	return status.FromContextError(err).Err()
}
