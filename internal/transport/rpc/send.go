package rpc

import (
	"encoding/binary"
	"math"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

const (
	initialWindow = 65535 // HTTP/2 window size before the first SETTINGS frame
	windowMax     = 1<<31 - 1
	frameBytesMax = 16 << 10 // applies even if the client accepts larger ones, so that streams alternate

	frameHeaderBytes = 9

	// DATA frames are created only while less than readyMax is ready, so that the
	// streams of a connection alternate. Each write wakes the client, which costs more than
	// the bytes: with half as much, events for busy watchers cost a third more. More gains nothing.
	readyMax = 128 << 10

	// The reader waits while more bytes than this are unread by the client.
	unreadMax = 256 << 10

	// While responses wait for a client, it must read progressBytes within Options.WriteTimeout.
	progressBytes = 64 << 10
)

// output holds what will be sent to the client. It is guarded by c.mu.
type output struct {
	encoder encoder
	ready   []byte    // complete frames
	spare   [2][]byte // the small buffers that are not in use; the first will be the next ready
	taken   []byte    // the buffer being written
	rest    []byte    // the part of taken that the socket has not accepted yet
	writing bool      // a goroutine is writing
	failed  bool      // nothing can be written any more

	window        int // send window of the connection
	streamWindow  int // initial send window of a stream
	headerListMax uint32

	first, last *stream // queue of streams with something to send
	pending     int     // sum of all streams' pendingBytes
	backlog     backlog

	responses  int           // number of unary responses that wait for flow control
	progressAt time.Duration // when the client had last read progressBytes, since conn.opened
	progress   int           // bytes sent since progressAt
}

func appendFrameHeader(b []byte, length int, t http2.FrameType, flags http2.Flags, id uint32) []byte {
	return append(b, byte(length>>16), byte(length>>8), byte(length), byte(t), byte(flags),
		byte(id>>24), byte(id>>16), byte(id>>8), byte(id))
}

func (o *output) resetStream(id uint32, code http2.ErrCode) {
	o.ready = appendFrameHeader(o.ready, 4, http2.FrameRSTStream, 0, id)
	o.ready = binary.BigEndian.AppendUint32(o.ready, uint32(code))
}

func (o *output) windowUpdate(id uint32, n int) {
	o.ready = appendFrameHeader(o.ready, 4, http2.FrameWindowUpdate, 0, id)
	o.ready = binary.BigEndian.AppendUint32(o.ready, uint32(n))
}

func (o *output) settings(all []http2.Setting) {
	const each = 6
	o.ready = appendFrameHeader(o.ready, each*len(all), http2.FrameSettings, 0, 0)
	for _, s := range all {
		o.ready = binary.BigEndian.AppendUint16(o.ready, uint16(s.ID))
		o.ready = binary.BigEndian.AppendUint32(o.ready, s.Val)
	}
}

func (o *output) ping(flags http2.Flags, data [8]byte) {
	o.ready = appendFrameHeader(o.ready, len(data), http2.FramePing, flags, 0)
	o.ready = append(o.ready, data[:]...)
}

func (o *output) goAway(last uint32, code http2.ErrCode, why string) {
	o.ready = appendFrameHeader(o.ready, 8+len(why), http2.FrameGoAway, 0, 0)
	o.ready = binary.BigEndian.AppendUint32(o.ready, last)
	o.ready = binary.BigEndian.AppendUint32(o.ready, uint32(code))
	o.ready = append(o.ready, why...)
}

// headers completes a header block, which starts at from with space for a frame
// header. A large block takes several frames.
func (o *output) headers(id uint32, from int, end bool) {
	var flags http2.Flags
	if end {
		flags = http2.FlagHeadersEndStream
	}
	block := o.ready[from+frameHeaderBytes:]
	if len(block) <= frameBytesMax {
		appendFrameHeader(o.ready[:from], len(block), http2.FrameHeaders, flags|http2.FlagHeadersEndHeaders, id)
		return
	}
	block = slices.Clone(block)
	o.ready = o.ready[:from]
	kind := http2.FrameHeaders
	for piece := range slices.Chunk(block, frameBytesMax) {
		o.ready = appendFrameHeader(o.ready, len(piece), kind, flags, id)
		o.ready = append(o.ready, piece...)
		kind, flags, from = http2.FrameContinuation, 0, len(o.ready)-len(piece)-frameHeaderBytes
	}
	o.ready[from+4] |= byte(http2.FlagHeadersEndHeaders)
}

// begin starts a header block and leaves space for its frame header.
func (o *output) begin() (from int) {
	from = len(o.ready)
	o.ready = append(o.ready, make([]byte, frameHeaderBytes)...)
	o.ready = o.encoder.begin(o.ready)
	return from
}

var errHeaderSize = status.Error(codes.Internal, "transport: trying to send header list size larger than the limit set by peer")

// fits reports whether the client accepts a header list of md, the usual fields, and more
// bytes.
func (o *output) fits(md metadata.MD, more int) bool {
	if o.headerListMax == math.MaxUint32 {
		return true
	}
	const each, usual = 32, 6 * 48 // HTTP/2 counts 32 bytes for each field
	size := usual + more
	for name, values := range md {
		for _, value := range values {
			size += len(name) + len(value) + each
		}
	}
	return size <= int(o.headerListMax)
}

func (o *output) metadata(md metadata.MD) {
	for name, values := range md {
		if reserved(name) {
			continue
		}
		for _, value := range values {
			if strings.HasSuffix(name, "-bin") {
				value = encodeBinary([]byte(value))
			}
			o.ready = o.encoder.field(o.ready, name, value)
		}
	}
}

// sendHeader sends the header of a response. It returns false if the client does not
// accept its size; then the call has ended. c.mu is held.
func (c *conn) sendHeader(s *stream) bool {
	s.headerSent = true
	if s.isCarried() {
		s.carrier.sendHeader(s)
		return true
	}
	if len(s.header) > 0 && !c.out.fits(s.header, 0) {
		c.resetCall(s, http2.ErrCodeInternal)
		return false
	}
	from := c.out.begin()
	c.responseHeaders(s)
	c.out.metadata(s.header)
	c.out.headers(s.id, from, false)
	c.sent()
	return true
}

func (c *conn) responseHeaders(s *stream) {
	c.out.ready = c.out.encoder.responseHeaders(c.out.ready, 200, s.head.contentType)
	if s.head.compressor != nil {
		c.out.ready = c.out.encoder.field(c.out.ready, "grpc-encoding", s.head.encoding)
	}
}

// sendTrailer ends a call with its status. c.mu is held.
func (c *conn) sendTrailer(s *stream) {
	if s.method.http != nil {
		c.endHTTP(s)
		return
	}
	if !s.headerSent && len(s.header) > 0 && !c.sendHeader(s) {
		return
	}
	if s.isCarried() {
		s.carrier.sendStatus(s, s.status)
		c.closeCall(s)
		return
	}
	details, message := statusDetails(s.status), ""
	if s.status != nil {
		message = encodeMessage(s.status.Message())
	}
	if details != "" {
		delete(s.trailer, detailsHeader)
	}
	if !c.out.fits(s.trailer, len(message)+len(details)) {
		c.resetCall(s, http2.ErrCodeInternal)
		return
	}
	from := c.out.begin()
	if !s.headerSent {
		s.headerSent = true
		c.responseHeaders(s)
	}
	c.statusFields(s.status, message, details)
	c.out.metadata(s.trailer)
	c.out.headers(s.id, from, true)
	c.sent()
	if !s.receivedAll {
		c.out.resetStream(s.id, http2.ErrCodeNo) // the client need not send the rest of its request
	}
	c.closeCall(s)
}

func (c *conn) statusFields(st *status.Status, message, details string) {
	c.out.ready = c.out.encoder.grpcStatus(c.out.ready, int(st.Code()))
	if message != "" {
		c.out.ready = c.out.encoder.field(c.out.ready, "grpc-message", message)
	}
	if details != "" {
		c.out.ready = c.out.encoder.field(c.out.ready, detailsHeader, details)
	}
}

func statusDetails(st *status.Status) string {
	if st == nil {
		return ""
	}
	p := st.Proto()
	if len(p.GetDetails()) == 0 {
		return ""
	}
	raw, err := proto.Marshal(p)
	if err != nil {
		return ""
	}
	return encodeBinary(raw)
}

// refuse answers a request that does not become a call. c.mu is held.
func (c *conn) refuse(id uint32, r *refusal, ended bool) {
	from := c.out.begin()
	c.out.ready = c.out.encoder.responseHeaders(c.out.ready, r.httpStatus, grpcContentType)
	c.statusFields(r.status, encodeMessage(r.status.Message()), "")
	c.out.headers(id, from, true)
	c.sent()
	if !ended {
		c.out.resetStream(id, http2.ErrCodeNo)
	}
	c.closed.add(id, !ended)
}

// sent is called when a part of a response was sent: the client may ping again, and
// the count of useless frames is reset. c.mu is held.
func (c *conn) sent() {
	c.keepalive.answered = true
	c.useless = 0
}

// urgentResponseBytesMax is the size up to which the response to an urgent call may exceed PendingBytesMax.
const urgentResponseBytesMax = 1 << 10

// send sends a message with its prefix, as far as the windows allow; sendQueued sends
// the rest. buf contains the message, and send frees it in the end; if buf is nil, the
// message is copied. If too many bytes wait for the client already, the call fails instead: many
// calls may each have a large response. c.mu is held. The call is open, and no other
// message of it is being sent.
func (c *conn) send(s *stream, message []byte, buf *buffer) {
	if !s.headerSent && !c.sendHeader(s) {
		buf.free()
		return
	}
	if c.sendAtOnce(s, message) {
		buf.free()
		return
	}
	exempt := s.pieces != nil || (s.urgent && len(message) <= urgentResponseBytesMax)
	if !exempt && !c.mayGrow(c.out.pending, c.options.PendingBytesMax) {
		buf.free()
		c.server.metrics.refused.Inc()
		c.fail(s, errUnread)
		return
	}
	if buf == nil {
		buf = newBuffer()
		buf.b = append(buf.b, message...)
		message = buf.b
	}
	c.sendLater(s, message, buf)
	c.sendQueued()
}

// sendAtOnce copies a small message to the output, and reports whether there was room for it. c.mu is held.
func (c *conn) sendAtOnce(s *stream, message []byte) bool {
	if s.isCarried() {
		return s.carrier.sendAtOnce(s, message)
	}
	fits := len(message) <= min(frameBytesMax, c.out.window, s.sendWindow) && len(c.out.ready) < readyMax
	if fits {
		c.dataFrame(s, message)
	}
	return fits
}

// sendLater makes a message in buf pending. c.mu is held.
func (c *conn) sendLater(s *stream, message []byte, buf *buffer) {
	s.sending, s.sendingBuffer = message, buf
	s.countPending()
	if s.mustBeRead() {
		c.watchProgress()
	}
	c.queue(s)
}

// watchProgress makes tick check that the client reads, because the response of a unary
// call waits for it. Messages of streams may wait for any time. c.mu is held.
func (c *conn) watchProgress() {
	if c.out.responses++; c.out.responses > 1 {
		return
	}
	c.out.progress, c.out.progressAt = 0, time.Since(c.opened)
	k := &c.keepalive
	ticksInTime := !k.parking && (k.unparks == 0 || c.server.parkAfter<<k.unparks <= c.options.WriteTimeout)
	if !ticksInTime && k.timer != nil {
		c.keepalive.timer.Reset(0)
	}
}

func (c *conn) dataFrame(s *stream, b []byte) {
	c.out.grow(frameHeaderBytes + len(b))
	c.out.ready = appendFrameHeader(c.out.ready, len(b), http2.FrameData, 0, s.id)
	c.out.ready = append(c.out.ready, b...)
	c.out.window -= len(b)
	s.sendWindow -= len(b)
	c.sent()
}

// queue appends s to the queue if it has something to send. c.mu is held.
func (c *conn) queue(s *stream) {
	if s.queued || len(s.sending) == 0 {
		return
	}
	s.queued = true
	if s.isCarried() {
		s.carrier.waiting = append(s.carrier.waiting, s)
		return
	}
	if c.out.last == nil {
		c.out.first = s
	} else {
		c.out.last.next = s
	}
	c.out.last = s
}

// sendQueued creates one DATA frame for each queued stream in turn, until readyMax is
// reached, the windows are used up, or the backlog is full. c.mu is held.
func (c *conn) sendQueued() {
	for c.out.first != nil && c.out.window > 0 && len(c.out.ready) < readyMax && !c.out.backlog.full() {
		s := c.out.first
		if c.out.first = s.next; c.out.first == nil {
			c.out.last = nil
		}
		s.queued, s.next = false, nil
		n := min(len(s.sending), frameBytesMax, c.out.window, s.sendWindow)
		if n <= 0 || s.closed {
			continue // it is queued again when its window grows
		}
		c.dataFrame(s, s.sending[:n])
		c.mark(n)
		if c.out.progress += n; c.out.progress >= progressBytes {
			c.out.progress, c.out.progressAt = 0, time.Since(c.opened)
		}
		c.advance(s, n)
	}
}

// advance continues a stream after n bytes of its pending message were sent. c.mu is held.
func (c *conn) advance(s *stream, n int) {
	if s.sending = s.sending[n:]; len(s.sending) > 0 {
		c.queue(s)
		return
	}
	s.dropSending()
	switch {
	case s.answered:
		c.sendTrailer(s)
	case s.isCarrier():
		s.carrier.seal()
	default:
		s.wake()
	}
}

// dropSending removes the message that is being sent. c.mu is held.
func (s *stream) dropSending() {
	if s.sendingBuffer == nil {
		return
	}
	if s.mustBeRead() {
		s.c.out.responses--
	}
	s.sendingBuffer.free()
	s.sending, s.sendingBuffer = nil, nil
	s.countPending()
}

// flush writes what is ready, unless another goroutine is writing. It never waits: a
// worker writes what the socket does not accept at once.
func (c *conn) flush() {
	c.mu.Lock()
	if c.carrier != nil {
		c.carrier.seal()
		c.sendQueued()
	}
	for !c.out.writing && c.canWrite() {
		c.out.writing = true
		if c.socket == nil {
			c.startDrain()
			break
		}
		b := c.out.takeReady()
		c.mu.Unlock()
		n, err := c.socket.TryWrite(b)
		c.mu.Lock()
		if err != nil {
			c.writeFailed()
			break
		}
		if n < len(b) {
			c.out.rest = b[n:]
			c.startDrain()
			break
		}
		c.written()
	}
	c.mu.Unlock()
}

// flushSoon lets other handlers add their responses first, and flushes then.
func (c *conn) flushSoon() {
	if c.handling.Load() > 0 {
		runtime.Gosched()
	}
	c.flush()
}

func (c *conn) canWrite() bool { return len(c.out.ready) > 0 && !c.out.failed }

func (o *output) takeReady() []byte {
	o.taken, o.ready, o.spare = o.ready, o.spare[0], [2][]byte{o.spare[1]}
	return o.taken
}

// grow reserves space in ready, which needs a large buffer beyond smallBytes.
func (o *output) grow(bytes int) {
	after := len(o.ready) + bytes
	switch {
	case after <= cap(o.ready) || after > largeBytes:
	case after <= smallBytes: // append could exceed smallBytes, and keep would then drop the buffer
		o.ready = append(make([]byte, 0, min(max(after, 2*cap(o.ready)), smallBytes)), o.ready...)
	default:
		small := o.ready
		o.ready = append(largeBuffers.Get().(*largeBuffer)[:0], small...)
		o.keep(small)
	}
}

// keep reuses a buffer: a small one in this connection, a large one in any.
func (o *output) keep(b []byte) {
	switch {
	case cap(b) == largeBytes:
		largeBuffers.Put((*largeBuffer)(b[:largeBytes]))
	case 0 < cap(b) && cap(b) <= smallBytes:
		o.spare = [2][]byte{b[:0], o.spare[0]}
	}
}

// written is called when everything in taken was written. c.mu is held.
func (c *conn) written() {
	c.out.writing = false
	c.out.keep(c.out.taken)
	c.out.taken = nil
	c.sendQueued()
	c.drained.Broadcast()
}

func (c *conn) writeFailed() {
	c.out.writing, c.out.failed = false, true
	c.out.ready, c.out.taken, c.out.rest = nil, nil, nil
	c.drained.Broadcast()
	c.nc.Close() // this also ends the reader
}

// startDrain starts a worker that writes. The caller has set writing.
func (c *conn) startDrain() {
	c.running.Add(1)
	c.server.workers.start((*drain)(c))
}

// drain is the job of writing the output of a connection, waiting for the socket.
type drain conn

func (d *drain) run(*worker) {
	c := (*conn)(d)
	defer c.running.Done()
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		if !c.out.failed && c.out.rest == nil && len(c.out.ready) < readyMax && c.handling.Load() > 0 {
			c.mu.Unlock()
			runtime.Gosched()
			c.mu.Lock()
		}
		b := c.out.rest
		c.out.rest = nil
		if b == nil {
			if !c.canWrite() {
				break
			}
			b = c.out.takeReady()
		}
		c.mu.Unlock()
		c.nc.SetWriteDeadline(time.Now().Add(c.options.WriteTimeout))
		_, err := c.nc.Write(b)
		c.mu.Lock()
		if err != nil {
			c.writeFailed()
			return
		}
		c.written()
		c.out.writing = true
	}
	c.nc.SetWriteDeadline(time.Time{})
	c.out.writing = false
	c.drained.Broadcast()
}
