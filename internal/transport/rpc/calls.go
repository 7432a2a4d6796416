package rpc

import (
	"context"
	"net/http"
	"slices"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/callwire"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// processHeaders handles a complete header block. c.mu is held.
func (c *conn) processHeaders(b *block) error {
	if b.stream%2 == 0 {
		return protocolError("clients' streams are odd")
	}
	if b.stream <= c.lastID {
		return c.processTrailers(b)
	}
	if c.lastID == 0 && c.options.Requested != nil {
		c.options.Requested(c.nc)
	}
	c.lastID = b.stream
	if c.final || c.closing {
		c.closed.add(b.stream, !b.end)
		return nil // the GOAWAY frame has said that this stream is not served
	}
	if b.tooLarge {
		c.server.metrics.refused.Inc()
		c.refuse(b.stream, refuse(http.StatusRequestHeaderFieldsTooLarge, codes.ResourceExhausted,
			"grpc: received headers larger than max (%d)", c.options.HeaderBytesMax), b.end)
		return c.uselessFrame()
	}
	switch {
	case b.head != nil:
		c.head = b.head
	case c.head == nil:
		c.head = c.server.heads.read(b.fields)
	case !c.head.equals(b.fields):
		c.switchHead(b.fields)
	}
	h := c.head
	bodyMissing := b.end && h.contentLength > 0
	switch {
	case h.malformed || b.malformed || b.path == "" || bodyMissing:
		c.reject(b, http2.ErrCodeProtocol)
		return c.uselessFrame()
	case h.refused != nil && !(h.http && c.server.http != nil):
		c.refuse(b.stream, h.refused, b.end)
		return nil
	case !c.mayOpen(c.isUrgent(b.path, h)):
		c.server.metrics.refused.Inc()
		c.reject(b, http2.ErrCodeRefusedStream)
		return c.uselessFrame()
	}
	c.open(b, h)
	return nil
}

// reject resets a stream before it becomes a call. c.mu is held.
func (c *conn) reject(b *block, code http2.ErrCode) {
	c.out.resetStream(b.stream, code)
	c.closed.add(b.stream, !b.end)
}

// mayOpen reports whether the client may open another call.
func (c *conn) mayOpen(urgent bool) bool {
	belowLimits := len(c.calls)+len(c.carried())+c.abandoned < int(min(c.options.ConcurrentStreamsMax, streamsMax)) && c.abandoned < abandonedMax
	return belowLimits && c.mayReceive(urgent) &&
		(urgent || c.mayGrow(c.out.pending, c.options.PendingBytesMax))
}

// open starts the call or HTTP request of a header block. c.mu is held.
func (c *conn) open(b *block, h *head) {
	if h.http {
		if b.timeout != "" { // the handler interprets it
			h = readHead(append(slices.Clone(h.fields), hpack.HeaderField{Name: "grpc-timeout", Value: b.timeout}))
		}
		if b.requestID != "" {
			h = readHead(append(slices.Clone(h.fields), hpack.HeaderField{Name: requestid.Header, Value: b.requestID}))
		}
		c.begin(b, h, c.server.http, time.Time{})
		return
	}
	if b.path == callwire.Path && c.mayCarry(h) {
		c.openCarrier(b, h)
		return
	}
	var deadline time.Time
	if b.timeout != "" {
		timeout, err := readTimeout(b.timeout)
		if err != nil {
			c.refuse(b.stream, refuse(http.StatusBadRequest, codes.Internal, "malformed grpc-timeout: %v", err), b.end)
			return
		}
		if timeout == 0 {
			c.refuse(b.stream, refuse(http.StatusOK, codes.DeadlineExceeded, "%v", context.DeadlineExceeded), b.end)
			return
		}
		deadline = time.Now().Add(timeout)
	}
	m, unknown := c.server.lookup(b.path)
	if m != nil && h.compressor == nil && h.encoding != "" && h.encoding != encoding.Identity {
		unknown = status.Newf(codes.Unimplemented, "grpc: Decompressor is not installed for grpc-encoding %q", h.encoding)
	}
	if unknown != nil {
		c.refuse(b.stream, &refusal{http.StatusOK, unknown}, b.end)
		return
	}
	c.begin(b, h, m, deadline)
}

// newStream adds the stream of a header block to the open calls. c.mu is held.
func (c *conn) newStream(b *block, h *head, m *method, deadline time.Time) *stream {
	s := &stream{
		c: c, id: b.stream, path: b.path, method: m, head: h, deadline: deadline, urgent: c.isUrgent(b.path, h),
		requestID: b.requestID, receivedAll: b.end, receiveWindow: int(c.options.StreamWindowBytes), sendWindow: c.out.streamWindow,
	}
	c.calls[s.id] = s
	c.charge(s, s.openBytes())
	return s
}

func (c *conn) begin(b *block, h *head, m *method, deadline time.Time) {
	s := c.newStream(b, h, m, deadline)
	if m.unary == nil {
		s.waitForClient()
		c.handle(s)
	} else if b.end {
		c.respond(s, nil, nil, errNoMessage)
	}
}

// processTrailers handles the end of a request body. c.mu is held.
func (c *conn) processTrailers(b *block) error {
	s := c.calls[b.stream]
	if s == nil {
		switch early, known := c.closed.find(b.stream); {
		case !known:
			return protocolError("streams are opened in order")
		case !early:
			return connError{http2.ErrCodeStreamClosed, "headers on a closed stream"}
		}
		return c.uselessFrame() // the client may have sent them before it knew that the call has ended
	}
	switch {
	case s.receivedAll:
		c.resetCall(s, http2.ErrCodeStreamClosed)
		return c.uselessFrame()
	case !b.end || b.malformed || !wellFormedTrailers(b):
		c.resetCall(s, http2.ErrCodeProtocol)
		return c.uselessFrame()
	}
	s.receivedAll = true
	if !s.lengthMatches() {
		c.resetCall(s, http2.ErrCodeProtocol)
		return c.uselessFrame()
	}
	if s.method.unary == nil {
		s.wake()
	} else if message := s.unread(); s.complete(message) {
		c.handle(s)
	}
	return nil
}

// complete reports whether message, the entire body of a unary call, is valid. If
// it is not, the call has been answered. c.mu is held.
func (s *stream) complete(message []byte) bool {
	if err := s.checkOnlyMessage(message); err != nil {
		s.c.respond(s, nil, nil, err)
		return false
	}
	return true
}

func (c *conn) processData(f *http2.DataFrame) error {
	size, data := int(f.Length), f.Data()
	c.mu.Lock()
	defer c.mu.Unlock()
	if f.StreamID > c.lastID {
		return protocolError("data on a stream that was not opened")
	}
	if c.receiveWindow -= size; c.receiveWindow < 0 {
		return connError{http2.ErrCodeFlowControl, "the connection's window is exceeded"}
	}
	// The window of the connection is widened at once: the windows of the streams
	// bound the memory. If it depended on the handlers, a slow one would block all
	// others.
	if used := int(c.options.ConnectionWindowBytes) - c.receiveWindow; used > int(c.options.ConnectionWindowBytes)/2 {
		c.receiveWindow += used
		c.out.windowUpdate(0, used)
	}

	s := c.calls[f.StreamID]
	if s == nil {
		if c.discarded(f) {
			return c.countDiscarded(size)
		}
		if early, _ := c.closed.find(f.StreamID); !early {
			c.out.resetStream(f.StreamID, http2.ErrCodeStreamClosed)
		}
		return c.uselessFrame() // the client may have sent it before it knew that the call has ended
	}
	if c.closing {
		return c.uselessFrame()
	}
	if s.receivedAll {
		c.resetCall(s, http2.ErrCodeStreamClosed)
		return nil
	}
	if s.receiveWindow -= size; s.receiveWindow < 0 {
		c.resetCall(s, http2.ErrCodeFlowControl)
		return nil
	}
	s.receivedAll = f.StreamEnded()
	if s.receivedBytes += int64(len(data)); !s.lengthMatches() {
		c.resetCall(s, http2.ErrCodeProtocol)
		return c.uselessFrame()
	}
	if len(data) == 0 && !s.receivedAll {
		return c.uselessFrame()
	}
	if s.isCarrier() { // the limits apply to each of its calls
		return s.carrier.receive(data)
	}
	if !c.mayReceive(s.urgent) {
		c.server.metrics.refused.Inc()
		c.fail(s, errHeld)
		return c.uselessFrame()
	}
	c.useless = 0
	if s.method.unary != nil {
		c.processUnaryData(s, data)
		return nil
	}
	s.appendReceived(data)
	s.wake()
	return nil
}

// processUnaryData handles a piece of the message of a unary call. c.mu is held, but not
// while a handler runs here.
func (c *conn) processUnaryData(s *stream, data []byte) {
	if !s.receivedAll {
		s.appendReceived(data)
		message := s.unread()
		if len(message) < prefixBytes {
			return
		}
		n, err := s.checkPrefix(message)
		switch {
		case err != nil:
			c.respond(s, nil, nil, err) // without waiting for the rest
		case len(message) > prefixBytes+n:
			c.respond(s, nil, nil, errManyMessages)
		default:
			c.growWindow(s, prefixBytes+n-len(message))
		}
		return
	}

	// Usually the message is a single frame, and is read without copying it.
	if s.received != nil {
		s.appendReceived(data)
		data = s.unread()
	}
	if !s.complete(data) {
		return
	}
	if s.method.handle != nil && data[0] == 0 && s.head.codec == nil && s.head.compressor == nil {
		if c.handleNow(s, data[prefixBytes:]) {
			return
		}
	}
	if s.received == nil {
		s.appendReceived(data)
	}
	c.handle(s)
}

// handleNow calls the handler of a unary method on the reader. It returns false if
// the handler would block. c.mu is held, but not while the handler runs.
func (c *conn) handleNow(s *stream, in []byte) bool {
	c.mu.Unlock()
	scratch := &c.in.scratch
	scratch.b = append(scratch.b[:0], make([]byte, prefixBytes)...)
	response, next, err := []byte(nil), Answer, s.checkLists(in)
	if err == nil {
		response, next, err = s.method.handle(s, in, scratch.b, false)
	}
	if next == Answer && err == nil {
		scratch.b = response
		err = s.prefix(response)
	}
	c.mu.Lock()
	switch next {
	case Block:
		return false
	case Wait:
		s.handling = true
		c.charge(s, len(in)) // the batch has a copy
		s.dropReceived()
		return true
	}
	if err != nil {
		response = nil
	}
	c.respond(s, response, nil, err)
	if cap(scratch.b) > bufferMax {
		scratch.b = nil
	}
	return true
}

// handle starts the handler on a worker. c.mu is held.
func (c *conn) handle(s *stream) {
	if s.method.unary != nil {
		c.handling.Add(1)
	}
	s.handling = true
	c.running.Add(1)
	c.server.workers.start(s)
}

// respond ends a call with the result of its handler: a message, an error or
// both. The message is copied, unless buf contains it. c.mu is held.
func (c *conn) respond(s *stream, message []byte, buf *buffer, err error) {
	s.handling = false
	c.charge(s, -s.charged)
	if s.abandoned {
		c.abandoned--
	}
	if s.closed || s.answered {
		buf.free()
		return
	}
	if message != nil {
		c.send(s, message, buf)
		if s.closed {
			return
		}
	}
	c.fail(s, err)
}

// fail ends a call with the status of err, also while its handler runs: the handler
// sees that its context has ended. c.mu is held.
func (c *conn) fail(s *stream, err error) {
	if s.closed || s.answered {
		return
	}
	piecesBegun := s.pieces != nil && s.headerSent
	if err != nil && (s.method.http != nil || piecesBegun) {
		c.resetCall(s, s.resetCode(err)) // an HTTP status or a part of the response may have been sent
		return
	}
	s.answered, s.status = true, statusOf(err)
	if len(s.sending) == 0 {
		c.sendTrailer(s)
	}
}

func statusOf(err error) *status.Status {
	if err == nil {
		return nil
	}
	st, ok := status.FromError(err)
	if !ok {
		st = status.FromContextError(err)
	}
	return st
}

// resetCode returns the code of RST_STREAM for a call that fails after a part of its response was sent. gRPC clients
// derive the status from it. REFUSED_STREAM, which they report as Unavailable, would claim that the call was not
// executed. Streams keep INTERNAL_ERROR except at their deadline, because clients resume a watch after it.
func (s *stream) resetCode(err error) http2.ErrCode {
	switch code := statusOf(err).Code(); {
	case s.method.http != nil:
	case code == codes.DeadlineExceeded:
		return http2.ErrCodeCancel
	case code == codes.ResourceExhausted && s.method.unary != nil:
		return http2.ErrCodeEnhanceYourCalm
	}
	return http2.ErrCodeInternal
}

// resetCall ends a call with a RST_STREAM frame. c.mu is held.
func (c *conn) resetCall(s *stream, code http2.ErrCode) {
	if s.isCarried() {
		s.carrier.sendReset(s, code)
	} else {
		c.out.resetStream(s.id, code)
	}
	c.closeCall(s)
}

// closeCall removes a call. c.mu is held.
func (c *conn) closeCall(s *stream) {
	s.closed = true
	if s.isCarrier() {
		s.carrier.close()
	}
	if s.isCarried() {
		s.carrier.remove(s)
	} else {
		delete(c.calls, s.id)
		c.closed.add(s.id, !s.receivedAll)
	}
	if s.handling {
		// The call counts as abandoned until its handler returns.
		s.abandoned = true
		c.abandoned++
	}
	s.cancel(context.Canceled)
	s.dropSending()
	if s.granted+s.wanted > 0 {
		c.returnGrant(s)
	}
	if !s.handling {
		s.dropReceived()
		c.charge(s, -s.charged)
	}
	s.wake()
	if len(c.calls) == 0 {
		c.idle()
	}
}

func (c *conn) closeCalls() {
	for _, s := range c.calls {
		c.closeCall(s)
	}
}
