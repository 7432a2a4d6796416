package rpc

import (
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Clients occupy memory of the server: with open calls, with requests until their
// handlers have finished, and with responses that wait for the client's windows. All of
// it is charged to the connection, in bytes.
//
// Two limits apply. RequestsBytesMax and PendingBytesMax bound one connection.
// HeldBytesMax bounds all connections together: a connection may take more only while it
// holds less than what is left. So a single busy client can use half of the memory, many
// clients that take all they can get equal and ever smaller shares, and some is always
// left for others.
//
// All connections share the server's sum, so small calls must not touch it: a
// connection updates it when its own sum has changed by heldStep, and does not read it
// while it holds less than that.
const heldStep = 64 << 10

// Memory of an open call besides its headers and messages. The handler of a stream
// lives as long as the stream, usually with two goroutines.
const (
	unaryCallBytes  = 512
	streamCallBytes = 16 << 10
)

var errHeld = status.Error(codes.ResourceExhausted,
	"grpc: too much request data is pending on this connection or server: send less at once")

// errUnread ends a call if too many unread responses are pending already. The code must not
// mean that the call had no effect: its handler has run.
var errUnread = status.Error(codes.Unavailable,
	"grpc: too many unread responses on this connection or server: read them first")

// charge adds bytes, which may be negative, to what a call holds. c.mu is held.
func (c *conn) charge(s *stream, bytes int) {
	s.charged += bytes
	c.requestBytes += bytes
	if s.urgent {
		c.urgentBytes += bytes
	}
	c.report()
}

// report keeps the server's sum accurate to heldStep. c.mu is held.
func (c *conn) report() {
	change := c.requestBytes + c.out.pending - c.reported
	if change >= heldStep || change <= -heldStep {
		c.reported += change
		c.server.metrics.held.Add(int64(change))
	}
}

// mayGrow reports whether a connection may hold more requests or responses, given the bytes that it
// holds now and its own limit.
func (c *conn) mayGrow(bytes, limit int) bool {
	if bytes < heldStep {
		return true
	}
	return (bytes < limit || c.shared) && bytes < c.options.HeldBytesMax-int(c.server.metrics.held.Value())
}

// mayReceive reports whether a connection may hold more requests. A proxy sends the calls of all its clients over one
// connection, so those that wait must not use up the share of the urgent ones.
func (c *conn) mayReceive(urgent bool) bool {
	if urgent {
		return c.mayGrow(c.urgentBytes, c.options.RequestsBytesMax)
	}
	return c.mayGrow(c.requestBytes, c.options.RequestsBytesMax)
}

// isUrgent reports whether a call is accounted separately from the others of its connection.
func (c *conn) isUrgent(path string, h *head) bool {
	return h.urgent || slices.Contains(c.options.UrgentMethods, path)
}

// openBytes is the charge of an open call without its messages.
func (s *stream) openBytes() int {
	if s.method.unary != nil {
		return unaryCallBytes + s.head.bytes + len(s.requestID) + len(s.position)
	}
	return streamCallBytes + s.head.bytes + len(s.requestID) + s.handlerBytes
}

// SetHeldBytes reports the memory that a handler keeps for its client between messages,
// such as the keys of watchers. If it returns an error, a limit is exceeded, and the
// handler must end the call with that error. ctx is the context of the call.
func SetHeldBytes(ctx context.Context, bytes int) error {
	t, ok := ctx.Value(callKey{}).(*transportStream)
	if !ok {
		return nil // another server has called the handler
	}
	s, c := (*stream)(t), t.c
	c.mu.Lock()
	defer c.mu.Unlock()
	more := bytes - s.handlerBytes
	s.handlerBytes = bytes
	c.charge(s, more)
	if more > 0 && !c.mayReceive(s.urgent) {
		c.server.metrics.refused.Inc()
		return errHeld
	}
	return nil
}

// chargeMessage charges s for a decompressed message. It returns false if that exceeds
// a limit.
func (s *stream) chargeMessage(bytes int) bool {
	c := s.c
	c.mu.Lock()
	defer c.mu.Unlock()
	c.charge(s, bytes)
	return c.mayReceive(s.urgent)
}

// countPending updates the connection's count of the memory that the unread response of a call takes. The buffer for
// pieces also counts while it is being filled. c.mu is held.
func (s *stream) countPending() {
	bytes := 0
	if s.sendingBuffer != nil {
		bytes = cap(s.sendingBuffer.b)
	}
	if s.piecesHeld > 0 {
		bytes = max(bytes, largeBytes) + s.piecesHeld
	}
	if s.isCarrier() && s.carrier.out != nil {
		bytes += cap(s.carrier.out.b)
	}
	s.c.out.pending += bytes - s.pendingBytes
	s.pendingBytes = bytes
	s.c.report()
}
