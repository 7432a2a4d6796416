package load

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/histogram"
	"golang.org/x/net/http2"
)

const (
	frameHeader  = 9
	frameMax     = 16384   // the minimum that every peer accepts, and our own limit
	streamWindow = 4 << 20 // larger than any response, so that the server never waits for a window update
	connWindow   = 16 << 20
	windowAtOpen = 65535 // initial window of a connection and its streams in HTTP/2

	// ioTimeout is the time without data after which a connection fails.
	// Servers fail their requests long before.
	ioTimeout = 30 * time.Second
)

// conn is an HTTP/2 connection with its callers, owned by a single goroutine.
// After each read it handles all received frames, and writes all new requests
// with one system call.
type conn struct {
	run *run
	net net.Conn

	in           []byte // in[parsed:filled] is read but not parsed
	parsed       int
	filled       int
	out          []byte
	started      []*stream // whose requests are in out, and begin when it is written
	now          time.Time // when the last read returned
	nextDeadline time.Time

	// With Options.Rate only.
	every time.Duration // between two requests
	delay time.Duration // of the first request
	due   time.Time     // of the next request
	idle  []*stream     // callers without a request

	headers   headerWriter
	responses *headerReader
	block     []byte  // of a header block that continues in the next frame
	blockOf   *stream // its stream
	blockIs   http2.Flags

	streams  []stream
	byID     []*stream // at id/2 & len-1
	nextID   uint32
	inFlight int
	blocked  []*stream // waiting for a window update

	settled       bool  // the server's first SETTINGS frame was received
	window        int64 // for sending
	initialWindow int64 // of new streams, for sending
	peerFrameMax  int
	peerStreams   uint32
	unreturned    uint32 // received bytes without a window update

	// Streams.RequestProgress sets wanted, and interrupts the read with a deadline in the past. Both change together.
	progress struct {
		sync.Mutex
		wanted bool
	}

	// Counted during the measured part.
	done    int64
	errors  int64
	first   error
	latency histogram.Histogram
	events  atomic.Int64 // received by streams since their start
}

// stream holds the state of a caller. Each of its requests is a new HTTP/2
// stream with a new ID; a StreamCaller has only one.
type stream struct {
	caller       Caller
	streamCaller StreamCaller // nil: use caller
	id           uint32
	started      time.Time // or due

	rest     []byte // of the request, not yet sent
	buffer   []byte // backs rest
	window   int64
	received uint32 // bytes without a window update

	message []byte // the first frames of a response with several
	checked bool
	wrong   error
	outcome outcome
}

func dial(r *run, number int) (*conn, error) {
	addr := r.options.addr(number)
	nc, err := connect(addr, r.options.TLS)
	if err != nil {
		return nil, err
	}
	c := &conn{
		run:           r,
		net:           nc,
		in:            make([]byte, min(256, 64*r.options.Streams)<<10),
		responses:     newHeaderReader(),
		streams:       make([]stream, r.options.Streams),
		nextID:        1,
		window:        windowAtOpen,
		initialWindow: windowAtOpen,
		peerFrameMax:  frameMax,
		peerStreams:   ^uint32(0),
	}
	c.headers.authority = addr
	c.headers.https = r.options.TLS != nil
	c.headers.token = r.options.Token
	c.headers.position = r.options.Position
	if rate := r.options.Rate; rate > 0 {
		c.every = time.Duration(float64(r.options.Conns) / rate * float64(time.Second))
		c.delay = c.every * time.Duration(number) / time.Duration(r.options.Conns)
	}
	places := 4
	for places < 4*len(c.streams) {
		places *= 2
	}
	c.byID = make([]*stream, places)
	for i := range c.streams {
		if at := number*len(c.streams) + i; r.streamLoad != nil {
			c.streams[i].streamCaller = r.streamCaller(at)
		} else {
			c.streams[i].caller = r.caller(at)
		}
	}

	c.out = append(c.out, http2.ClientPreface...)
	c.frame(http2.FrameSettings, 0, 0, 12)
	c.setting(http2.SettingEnablePush, 0)
	c.setting(http2.SettingInitialWindowSize, streamWindow)
	c.widen(0, connWindow-windowAtOpen)
	if err := c.flush(); err != nil {
		nc.Close()
		return nil, err
	}
	for !c.settled {
		if err := c.receive(); err != nil {
			nc.Close()
			return nil, fmt.Errorf("load: handshake with %s: %w", addr, err)
		}
	}
	if err := c.flush(); err != nil {
		nc.Close()
		return nil, err
	}
	if c.peerStreams < uint32(len(c.streams)) {
		nc.Close()
		return nil, fmt.Errorf("load: the server allows %d streams on a connection, the load needs %d", c.peerStreams, len(c.streams))
	}
	return c, nil
}

// loop sends the requests of all callers until the end of the run, and returns
// when all have a response. With a StreamLoad it runs until the connection is
// closed. If the connection fails, so do its open requests.
func (c *conn) loop() {
	c.now = time.Now()
	c.due = c.now.Add(c.delay)
	for i := range c.streams {
		if s := &c.streams[i]; s.streamCaller != nil {
			c.startStream(s)
		} else {
			c.nextRequest(s)
		}
	}
	err := c.flush()
	for err == nil && (c.inFlight > 0 || len(c.idle) > 0) {
		if err = c.receive(); err == nil {
			c.startDue()
			c.sendProgressRequests()
			err = c.flush()
		}
	}
	if err != nil && !(c.run.streamLoad != nil && c.run.ended.Load()) {
		c.fail(int64(c.inFlight), err)
	}
}

func (c *conn) fail(requests int64, err error) {
	c.errors += requests
	if c.first == nil {
		c.first = err
	}
}

// nextRequest sends the caller's next request, now or when it is due.
func (c *conn) nextRequest(s *stream) {
	if c.every > 0 {
		c.idle = append(c.idle, s)
		return
	}
	c.request(s)
	c.started = append(c.started, s)
}

// startDue sends the requests that are due, as far as callers are free.
func (c *conn) startDue() {
	for len(c.idle) > 0 && !c.due.After(c.now) {
		s := c.idle[len(c.idle)-1]
		c.idle = c.idle[:len(c.idle)-1]
		s.started = c.due
		c.request(s)
		c.due = c.due.Add(c.every)
	}
}

// request sends a request, unless the run has ended.
func (c *conn) request(s *stream) {
	turn, ok := c.run.turn()
	if !ok {
		c.idle = nil
		return
	}
	method, body := s.caller.Request(append(s.buffer[:0], 0, 0, 0, 0, 0), turn)
	binary.BigEndian.PutUint32(body[1:], uint32(len(body)-5))
	s.buffer, s.rest = body, body
	c.begin(s, method)
	if !c.push(s) {
		c.blocked = append(c.blocked, s)
	}
}

// begin starts a call with a new stream ID.
func (c *conn) begin(s *stream, method Method) {
	id := c.nextID
	for c.byID[c.slot(id)] != nil {
		id += 2 // skip this ID, whose slot is still in use
	}
	c.nextID = id + 2
	c.byID[c.slot(id)] = s
	c.inFlight++
	s.id = id
	s.window, s.received = c.initialWindow, 0
	s.message, s.checked, s.wrong, s.outcome = s.message[:0], false, nil, outcome{}

	head := len(c.out)
	c.frame(http2.FrameHeaders, http2.FlagHeadersEndHeaders, id, 0)
	c.out = c.headers.append(c.out, method)
	putLength(c.out[head:], len(c.out)-head-frameHeader)
}

// push sends as much as the windows allow, and reports whether that was
// everything.
func (c *conn) push(s *stream) bool {
	for len(s.rest) > 0 {
		n := min(len(s.rest), c.peerFrameMax, int(max(c.window, 0)), int(max(s.window, 0)))
		if n == 0 {
			return false
		}
		var flags http2.Flags
		if n == len(s.rest) && s.streamCaller == nil {
			flags = http2.FlagDataEndStream
		}
		c.frame(http2.FrameData, flags, s.id, n)
		c.out = append(c.out, s.rest[:n]...)
		s.rest = s.rest[n:]
		c.window -= int64(n)
		s.window -= int64(n)
	}
	return true
}

// unblock continues with streams that were waiting for a window update.
func (c *conn) unblock() {
	waiting := c.blocked
	c.blocked = c.blocked[:0]
	for _, s := range waiting {
		if !c.push(s) {
			c.blocked = append(c.blocked, s)
		}
	}
}

// finish records the result of a request, and starts the caller's next one.
func (c *conn) finish(s *stream, err error) {
	c.byID[c.slot(s.id)] = nil
	c.inFlight--
	if c.abandon(s) {
		// The response came before the end of the request: reset the stream.
		c.frame(http2.FrameRSTStream, 0, s.id, 4)
		c.out = binary.BigEndian.AppendUint32(c.out, uint32(http2.ErrCodeCancel))
	}
	if err == nil {
		err = s.wrong
	}
	if s.streamCaller != nil {
		if err == nil {
			err = errors.New("the server ended the call")
		}
		c.fail(1, err)
		return
	}
	if err == nil && !s.checked {
		err = errors.New("success without a response")
	}
	switch {
	case err != nil:
		c.fail(1, err)
	case c.run.measuring.Load():
		c.done++
		c.latency.Add(c.now.Sub(s.started))
	}
	c.nextRequest(s)
}

// abandon discards the unsent part of a request, and reports whether there was
// one.
func (c *conn) abandon(s *stream) bool {
	if len(s.rest) == 0 {
		return false
	}
	s.rest = nil
	c.blocked = slices.DeleteFunc(c.blocked, func(b *stream) bool { return b == s })
	return true
}

// flush writes all pending frames.
func (c *conn) flush() error {
	if len(c.out) == 0 {
		return nil
	}
	if len(c.started) > 0 {
		now := time.Now()
		for _, s := range c.started {
			s.started = now
		}
		c.started = c.started[:0]
	}
	_, err := c.net.Write(c.out)
	c.out = c.out[:0]
	return err
}

// receive reads once, and handles all complete frames.
func (c *conn) receive() error {
	if c.parsed > 0 && len(c.in)-c.filled < frameMax+frameHeader {
		c.filled = copy(c.in, c.in[c.parsed:c.filled])
		c.parsed = 0
	}
	if now := time.Now(); c.run.streamLoad == nil && now.After(c.nextDeadline) {
		// Set it once a second, not for each read: it is expensive.
		c.nextDeadline = now.Add(time.Second)
		if err := c.net.SetDeadline(now.Add(ioTimeout)); err != nil {
			return err
		}
	}
	waiting := len(c.idle) > 0
	if c.every > 0 {
		until := time.Now().Add(ioTimeout)
		if waiting {
			until = c.due
		}
		if err := c.net.SetReadDeadline(until); err != nil {
			return err
		}
	}
	n, err := c.net.Read(c.in[c.filled:])
	c.filled += n
	if (waiting || c.run.streamLoad != nil) && errors.Is(err, os.ErrDeadlineExceeded) {
		err = nil
	}
	if err != nil {
		if errors.Is(err, io.EOF) {
			err = errors.New("the server closed the connection")
		}
		return err
	}
	c.now = time.Now()

	for c.filled-c.parsed >= frameHeader {
		head := c.in[c.parsed:]
		length := int(head[0])<<16 | int(head[1])<<8 | int(head[2])
		if length > frameMax {
			return fmt.Errorf("frame of %d bytes, %d are allowed", length, frameMax)
		}
		if c.filled-c.parsed < frameHeader+length {
			break
		}
		c.parsed += frameHeader + length
		id := binary.BigEndian.Uint32(head[5:]) & (1<<31 - 1)
		if err := c.handle(http2.FrameType(head[3]), http2.Flags(head[4]), id, head[frameHeader:frameHeader+length]); err != nil {
			return err
		}
	}
	if c.parsed == c.filled {
		c.parsed, c.filled = 0, 0
	}
	return nil
}

var errShortFrame = errors.New("a frame is too short for its type")

func (c *conn) handle(kind http2.FrameType, flags http2.Flags, id uint32, payload []byte) error {
	if (c.block != nil) != (kind == http2.FrameContinuation) {
		return errors.New("a header block is not followed by its continuation")
	}
	switch kind {
	case http2.FrameData:
		return c.onData(flags, id, payload)
	case http2.FrameHeaders:
		payload, err := unpad(flags, payload)
		if err != nil {
			return err
		}
		if flags.Has(http2.FlagHeadersPriority) {
			if len(payload) < 5 {
				return errShortFrame
			}
			payload = payload[5:]
		}
		return c.onBlock(flags, c.find(id), payload)
	case http2.FrameContinuation:
		block := append(c.block, payload...)
		s, began := c.blockOf, c.blockIs
		c.block, c.blockOf = nil, nil
		return c.onBlock(began&^http2.FlagHeadersEndHeaders|flags&http2.FlagContinuationEndHeaders, s, block)
	case http2.FrameRSTStream:
		if len(payload) < 4 {
			return errShortFrame
		}
		if s := c.find(id); s != nil {
			c.abandon(s)
			c.finish(s, fmt.Errorf("the server reset the stream: %v", http2.ErrCode(binary.BigEndian.Uint32(payload))))
		}
	case http2.FrameSettings:
		if !flags.Has(http2.FlagSettingsAck) {
			return c.onSettings(payload)
		}
	case http2.FramePing:
		if !flags.Has(http2.FlagPingAck) {
			c.frame(http2.FramePing, http2.FlagPingAck, 0, len(payload))
			c.out = append(c.out, payload...)
		}
	case http2.FrameGoAway:
		if len(payload) < 8 {
			return errShortFrame
		}
		return fmt.Errorf("the server went away: %v %s", http2.ErrCode(binary.BigEndian.Uint32(payload[4:])), payload[8:])
	case http2.FrameWindowUpdate:
		if len(payload) < 4 {
			return errShortFrame
		}
		more := int64(binary.BigEndian.Uint32(payload) & (1<<31 - 1))
		if id == 0 {
			c.window += more
		} else if s := c.find(id); s != nil {
			s.window += more
		}
		if len(c.blocked) > 0 {
			c.unblock()
		}
	}
	return nil // PUSH_PROMISE is disabled by our settings; unknown types must be ignored
}

func unpad(flags http2.Flags, payload []byte) ([]byte, error) {
	if !flags.Has(http2.FlagDataPadded) {
		return payload, nil
	}
	if len(payload) == 0 || int(payload[0]) >= len(payload) {
		return nil, errShortFrame
	}
	return payload[1 : len(payload)-int(payload[0])], nil
}

func (c *conn) onData(flags http2.Flags, id uint32, payload []byte) error {
	c.unreturned += uint32(len(payload))
	if c.unreturned >= connWindow/2 {
		c.widen(0, c.unreturned)
		c.unreturned = 0
	}
	s := c.find(id)
	if s == nil {
		return nil
	}
	s.received += uint32(len(payload))
	data, err := unpad(flags, payload)
	if err != nil {
		return err
	}

	if s.streamCaller != nil {
		if err := c.receiveMessages(s, data); err != nil {
			return err
		}
		data = nil
	}
	// Most responses consist of one frame, and are checked without copying.
	if len(data) > 0 && len(s.message) > 0 {
		s.message = append(s.message, data...)
		data = s.message
	}
	switch {
	case len(data) == 0:
	case s.checked:
		s.wrong = errors.New("more than one response to a request")
	case len(data) < 5 || len(data)-5 < int(binary.BigEndian.Uint32(data[1:])):
		if len(s.message) == 0 {
			s.message = append(s.message, data...)
		}
	case data[0] != 0:
		return errors.New("the response is compressed, which was not requested")
	case len(data)-5 > int(binary.BigEndian.Uint32(data[1:])):
		s.checked, s.wrong = true, errors.New("more than one response to a request")
	default:
		s.checked, s.wrong = true, s.caller.Check(data[5:])
		s.message = s.message[:0]
	}

	switch {
	case flags.Has(http2.FlagDataEndStream):
		c.finish(s, s.outcome.err())
	case s.received >= streamWindow/2:
		c.widen(id, s.received)
		s.received = 0
	}
	return nil
}

// onBlock parses a header block, or stores it until its continuation arrives.
// This is necessary also for unknown streams (nil), because each block may
// change the header table.
func (c *conn) onBlock(flags http2.Flags, s *stream, block []byte) error {
	if !flags.Has(http2.FlagHeadersEndHeaders) {
		c.block, c.blockOf, c.blockIs = append([]byte{}, block...), s, flags
		return nil
	}
	var have outcome
	if s != nil {
		have = s.outcome
	}
	have, err := c.responses.read(block, have)
	if err != nil || s == nil {
		return err
	}
	s.outcome = have
	if flags.Has(http2.FlagHeadersEndStream) {
		c.finish(s, have.err())
	}
	return nil
}

func (c *conn) onSettings(payload []byte) error {
	for ; len(payload) >= 6; payload = payload[6:] {
		value := binary.BigEndian.Uint32(payload[2:])
		switch http2.SettingID(binary.BigEndian.Uint16(payload)) {
		case http2.SettingHeaderTableSize:
			c.headers.tableSize(value)
		case http2.SettingMaxConcurrentStreams:
			c.peerStreams = value
		case http2.SettingMaxFrameSize:
			c.peerFrameMax = int(value)
		case http2.SettingInitialWindowSize:
			// This also applies to open streams.
			for i := range c.streams {
				c.streams[i].window += int64(value) - c.initialWindow
			}
			c.initialWindow = int64(value)
		}
	}
	c.settled = true
	c.frame(http2.FrameSettings, http2.FlagSettingsAck, 0, 0)
	c.unblock()
	return nil
}

// slot returns the index of a stream ID in byID.
func (c *conn) slot(id uint32) int { return int(id>>1) & (len(c.byID) - 1) }

func (c *conn) find(id uint32) *stream {
	if s := c.byID[c.slot(id)]; s != nil && s.id == id {
		return s
	}
	return nil
}

// frame appends the header of a frame. The caller appends the payload.
func (c *conn) frame(kind http2.FrameType, flags http2.Flags, id uint32, length int) {
	c.out = append(c.out, byte(length>>16), byte(length>>8), byte(length), byte(kind), byte(flags))
	c.out = binary.BigEndian.AppendUint32(c.out, id)
}

func putLength(frame []byte, n int) {
	frame[0], frame[1], frame[2] = byte(n>>16), byte(n>>8), byte(n)
}

func (c *conn) setting(id http2.SettingID, value uint32) {
	c.out = binary.BigEndian.AppendUint16(c.out, uint16(id))
	c.out = binary.BigEndian.AppendUint32(c.out, value)
}

// widen appends a window update of n bytes, for a stream or, with id 0, for the
// connection.
func (c *conn) widen(id, n uint32) {
	c.frame(http2.FrameWindowUpdate, 0, id, 4)
	c.out = binary.BigEndian.AppendUint32(c.out, n)
}
