package rpc

import (
	"math"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/net/http/httpguts"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/callwire"
	"github.com/kvorum/kvorum/internal/protocol/extension"
)

// A carrier is the server's end of a call stream (package callwire). It has no handler and no goroutine: the reader turns each
// record of a call into a stream value, as it does with the frames of a unary call. Handlers, batches and limits therefore treat both
// alike. Only the output differs; see carrier_send.go.
//
// RP4: a carrier ends with the status OK only after it has ended every call that it has started. So the client knows that its
// remaining calls were not executed. Any other end leaves their outcome open.
//
// All fields are guarded by conn.mu.
type carrier struct {
	stream   *stream // the HTTP/2 stream, which is in conn.calls
	methods  [callwire.MethodsMax]*definition
	calls    map[uint32]*stream // the open calls, which are not in conn.calls
	draining bool               // it refuses new calls, and ends with the last open one

	out     *buffer   // the next message, with space for its prefix; nil if it has no records
	waiting []*stream // calls with a response that has not fitted into out, in rotation
}

// definition is an entry of a carrier's table of methods.
type definition struct {
	// Immutable.
	path   string
	method *method // nil if its calls are refused
	head   *head
	urgent bool

	caller atomic.Pointer[caller] // replaces conn.caller, since the calls of a carrier alternate between many heads
}

func (d *definition) bytes() int {
	if d == nil {
		return 0
	}
	return len(d.path) + d.head.bytes
}

// carrierWindow is the receive window of a carrier. The reader handles each message at once, so the window holds no requests. It
// bounds the refusals that a client can cause without reading them.
const carrierWindow = 1 << 20

var carrierMethod = new(method)

func (s *stream) isCarried() bool { return s.defined != nil }
func (s *stream) isCarrier() bool { return s.method == carrierMethod }

// mayCarry reports whether a request for a call stream is accepted. Otherwise its method is unknown, as at any other server.
//
// Behind an HTTP/2 balancer, a stream would tie all calls to one server, and run into the balancer's limits for one request. If the
// server announces a limit of streams, clients delay the calls that exceed it, which they can do only if each call is a stream.
func (c *conn) mayCarry(h *head) bool {
	isDirect := c.out.headerListMax == callwire.DirectMark
	return isDirect && c.options.ConcurrentStreamsMax == math.MaxUint32 && c.carrier == nil && h.codec == nil && h.encoding == ""
}

// openCarrier accepts a call stream. c.mu is held.
func (c *conn) openCarrier(b *block, h *head) {
	s := c.newStream(b, h, carrierMethod, time.Time{})
	s.carrier = &carrier{stream: s, calls: map[uint32]*stream{}}
	c.carrier = s.carrier
	s.header = metadata.Pairs(extension.CallStreamHeader, "true")
	c.sendHeader(s)
	s.carrier.refill()
}

// refill widens the receive window, unless the client has left too much unread.
func (k *carrier) refill() {
	s := k.stream
	if more := carrierWindow - s.receiveWindow; more >= carrierWindow/2 && k.unsent() < unsentMax && !s.receivedAll {
		s.receiveWindow += more
		s.c.out.windowUpdate(s.id, more)
	}
}

// receive handles the data of a frame. c.mu is held, but not while a handler runs here.
func (k *carrier) receive(data []byte) error {
	s, c := k.stream, k.stream.c
	if s.received != nil {
		s.appendReceived(data)
		if isPartialMessage(s.unread()) {
			return nil
		}
		buf := s.takeReceived(len(s.unread())) // another goroutine may close the stream while a handler runs
		defer buf.free()
		data = buf.b
	}
	for !isPartialMessage(data) {
		if !isCarrierPrefix(data) {
			return k.reject()
		}
		end := prefixBytes + messageLength(data)
		if err := k.handleMessage(data[prefixBytes:end]); err != nil || s.closed {
			return err
		}
		data = data[end:]
	}
	c.charge(s, s.openBytes()-s.charged)
	if len(data) > 0 {
		s.appendReceived(data)
	}
	k.refill()
	return nil
}

func isCarrierPrefix(b []byte) bool {
	return b[0] == 0 && messageLength(b) > 0 && messageLength(b) <= callwire.MessageBytesMax
}

// isPartialMessage reports whether b may become a valid message.
func isPartialMessage(b []byte) bool {
	return len(b) < prefixBytes || (isCarrierPrefix(b) && len(b) < prefixBytes+messageLength(b))
}

// reject resets a stream whose client has violated the format.
func (k *carrier) reject() error {
	k.stream.c.resetCall(k.stream, http2.ErrCodeProtocol)
	return k.stream.c.uselessFrame()
}

func (k *carrier) handleMessage(message []byte) error {
	for len(message) > 0 && !k.stream.closed {
		r, rest, err := callwire.Next(message)
		switch {
		case err != nil:
			err = k.reject()
		case r.Kind == callwire.Define:
			err = k.define(&r)
		case r.Kind == callwire.Call:
			err = k.start(&r)
		case r.Kind == callwire.Cancel:
			err = k.cancel(r.Call)
		default:
			err = k.reject()
		}
		if err != nil {
			return err
		}
		message = rest
	}
	return nil
}

// define sets an entry of the table. Its calls also have the headers of the stream, such as the user agent.
func (k *carrier) define(r *callwire.Record) error {
	s, c := k.stream, k.stream.c
	if k.draining = k.draining || !c.mayReceive(false); k.draining {
		return c.uselessFrame()
	}
	fields := slices.Clip(s.head.fields)
	add := func(name, value string) { fields = append(fields, hpack.HeaderField{Name: name, Value: value}) }
	if callwire.Fields(r.Body, callwire.HeadersMax, add) != nil {
		return k.reject()
	}
	h := readHead(fields)
	d := &definition{path: string(r.Text), head: h}
	d.urgent = c.isUrgent(d.path, h)
	isPlain := !h.malformed && h.refused == nil && h.codec == nil && h.encoding == ""
	if m := c.server.methods[d.path]; m != nil && m.unary != nil && isPlain {
		d.method = m
	}
	more := d.bytes() - k.methods[r.Value].bytes()
	k.methods[r.Value] = d
	s.handlerBytes += more
	c.charge(s, more)
	return c.uselessFrame()
}

// start starts a call, or refuses it. The client repeats a refused call as a unary one, which gets the usual error if the reason remains.
func (k *carrier) start(r *callwire.Record) error {
	c, d := k.stream.c, k.methods[r.Value]
	id, position := callwire.ParseCallText(r.Text)
	switch {
	case k.calls[r.Call] != nil, d == nil && !k.draining:
		return k.reject()
	case k.draining, k.unsent() >= unsentMax, d.method == nil, !c.mayOpen(d.urgent),
		len(r.Body) > c.options.ReceiveBytesMax, !httpguts.ValidHeaderFieldValue(id), !httpguts.ValidHeaderFieldValue(position):
		k.add(&callwire.Record{Kind: callwire.Refuse, Call: r.Call})
		return c.uselessFrame()
	}
	s := &stream{
		c: c, id: r.Call, path: d.path, method: d.method, head: d.head, requestID: id, position: position, urgent: d.urgent,
		carrier: k, defined: d, receivedAll: true,
	}
	if r.Timeout > 0 {
		s.deadline = time.Now().Add(r.Timeout)
	}
	k.calls[s.id] = s
	c.charge(s, s.openBytes())
	c.useless = 0
	if s.method.handle != nil && c.handleNow(s, r.Body) {
		return nil
	}
	var prefix [prefixBytes]byte
	putLength(prefix[:], len(r.Body))
	s.appendReceived(prefix[:])
	s.appendReceived(r.Body)
	c.handle(s)
	return nil
}

func (k *carrier) cancel(call uint32) error {
	s := k.calls[call]
	if s == nil {
		return k.stream.c.uselessFrame() // the client may have sent it before it knew that the call has ended
	}
	s.c.closeCall(s)
	return nil
}

// remove removes a call that is being closed.
func (k *carrier) remove(s *stream) {
	delete(k.calls, s.id)
	if len(k.waiting) > 2*len(k.calls) { // most were canceled
		k.waiting = slices.DeleteFunc(k.waiting, func(s *stream) bool { return s.closed })
	}
}

// close cancels the calls of a carrier whose stream is being closed.
func (k *carrier) close() {
	c := k.stream.c
	for _, s := range k.calls {
		c.closeCall(s)
	}
	k.out.free()
	k.out, c.carrier = nil, nil
	k.stream.countPending()
}

// carried returns the open calls of the connection's carrier, if it has one. c.mu is held.
func (c *conn) carried() map[uint32]*stream {
	if c.carrier == nil {
		return nil
	}
	return c.carrier.calls
}
