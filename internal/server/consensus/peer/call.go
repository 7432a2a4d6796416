package peer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// Handler answers the calls of one method. It must not retain body. Its context
// ends when the caller stops waiting. The caller receives a fault as the same
// fault, and any other error as text.
type Handler func(ctx context.Context, from uint64, body []byte) ([]byte, error)

// Errors of calls.
var (
	errUnreachable = errors.New("peer: member cannot be reached")

	// ErrLost reports that the connection broke during the call, which may have
	// been executed.
	ErrLost = errors.New("peer: connection lost during a call")

	errResponse = errors.New("peer: malformed response")
)

// Handle registers the handler of a method.
func (p *Peers) Handle(method string, h Handler) {
	if len(method) > textBytesMax {
		panic("peer: method name too long: " + method)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.handlers[method] = h
}

// call is an outgoing call.
type call struct {
	id       uint64
	method   string
	body     []byte
	deadline time.Time // zero: none
	cancels  bool      // this item cancels the call with the same id, and has no method or body
	done     chan struct{}
	once     sync.Once
	response []byte
	err      error
}

var callIDs atomic.Uint64

func (c *call) end(response []byte, err error) {
	c.once.Do(func() {
		c.response, c.err = response, err
		close(c.done)
	})
}

// Call sends a request to a member and returns its response. The body must not
// change before Call returns.
func (p *Peers) Call(ctx context.Context, to uint64, method string, body []byte) ([]byte, error) {
	m := (*p.members.Load())[to]
	if m == nil {
		return nil, fmt.Errorf("%w: %s is not known", errUnreachable, hex(to))
	}
	if len(body)+len(method)+callHeaderBytes > p.o.MessageBytes {
		return nil, fault.RequestTooLarge
	}
	s := m.senders[Calls-Urgent]
	c := &call{id: callIDs.Add(1), method: method, body: body, done: make(chan struct{})}
	c.deadline, _ = ctx.Deadline()
	if !s.enqueue(item{call: c, size: 64 + len(body)}) {
		return nil, errUnreachable
	}
	select {
	case <-c.done:
	case <-ctx.Done():
		c.end(nil, ctx.Err())
		if s.removePending(c) {
			s.enqueue(item{call: &call{id: c.id, cancels: true, done: make(chan struct{})}, size: 64})
		}
	}
	return c.response, c.err
}

// removePending reports whether the call was sent and has no response yet.
func (s *sender) removePending(c *call) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, sent := s.mu.pending[c.id]
	delete(s.mu.pending, c.id)
	return sent
}

const callHeaderBytes = 8 + 4 + 1

// encodeCall adds the frame of a call, unless the call has ended.
func (s *sender) encodeCall(w *frameWriter, c *call) {
	if c.cancels {
		w.open()
		w.buf = binary.BigEndian.AppendUint64(w.buf, c.id)
		w.close(frameCancel)
		return
	}
	// Hold the lock until the body is copied. A canceled Call takes it in removePending before it returns, after which
	// its caller may reuse the body.
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-c.done:
		return
	default:
		s.mu.pending[c.id] = c
	}
	var timeout uint32 // milliseconds
	if !c.deadline.IsZero() {
		timeout = uint32(max(1, min(time.Until(c.deadline).Milliseconds(), 1<<31)))
	}
	w.open()
	w.buf = binary.BigEndian.AppendUint64(w.buf, c.id)
	w.buf = binary.BigEndian.AppendUint32(w.buf, timeout)
	w.buf = appendText(w.buf, c.method)
	w.buf = append(w.buf, c.body...)
	w.close(frameCall)
}

// Kinds of responses.
const (
	responseDone    = 0
	responseRefused = 1
	responseFailed  = 2
)

// handleResponse ends the call that a response belongs to.
func (s *sender) handleResponse(payload []byte) error {
	if len(payload) < 8+1+4 {
		return errResponse
	}
	id, kind, code, rest := binary.BigEndian.Uint64(payload), payload[8], binary.BigEndian.Uint32(payload[9:]), payload[13:]
	s.mu.Lock()
	c := s.mu.pending[id]
	delete(s.mu.pending, id)
	s.mu.Unlock()
	if c == nil {
		return nil // the call has ended
	}
	switch kind {
	case responseDone:
		c.end(append([]byte(nil), rest...), nil)
	case responseRefused:
		c.end(nil, refusal(fault.Code(code), string(rest)))
	default:
		c.end(nil, fmt.Errorf("peer: member %s: %w", hex(s.to.id), callFailure(c.method, string(rest))))
	}
	return nil
}

// callFailure returns the error that a member has sent as text. Callers can match the errors of the protocol itself
// with errors.Is.
func callFailure(method, text string) error {
	for _, known := range []error{unknownMethod(method), lineage.ErrUnknownCaller} {
		if known.Error() == text {
			return known
		}
	}
	return errors.New(text)
}

// unknownMethod reports that a member has no handler for a method, usually because it runs an earlier version.
// It matches errors.ErrUnsupported. Its text is part of the protocol.
type unknownMethod string

func (m unknownMethod) Error() string { return fmt.Sprintf("no method %q", string(m)) }
func (unknownMethod) Unwrap() error   { return errors.ErrUnsupported }

// refusal returns the fault with this code and text. Faults are compared by
// identity.
func refusal(code fault.Code, text string) *fault.Fault {
	for _, f := range fault.All {
		if f.Code == code && f.Text == text {
			return f
		}
	}
	return &fault.Fault{Code: code, Text: text} // added by a newer version
}

// failPending ends the calls that were sent over a broken connection.
func (s *sender) failPending() {
	s.mu.Lock()
	pending := s.mu.pending
	s.mu.pending = map[uint64]*call{}
	s.mu.Unlock()
	for _, c := range pending {
		c.end(nil, ErrLost)
	}
}

// serveCalls answers the calls of a connection until it ends. It releases the
// connection's slot before it waits for running handlers.
func (p *Peers) serveCalls(ctx context.Context, conn *connection, release func()) error {
	ctx, cancel := context.WithCancel(ctx)
	s := callServer{p: p, conn: conn, running: map[uint64]context.CancelFunc{}}
	err := s.read(ctx)
	cancel()
	release()
	s.handlers.Wait()
	return err
}

type callServer struct {
	// Immutable.
	p    *Peers
	conn *connection

	handlers sync.WaitGroup

	mu      sync.Mutex
	running map[uint64]context.CancelFunc // guarded by mu
}

func (s *callServer) read(ctx context.Context) error {
	for {
		t, payload, err := s.conn.in.next()
		if err != nil {
			return err
		}
		switch t {
		case framePing:
			err = s.conn.pong(payload)
		case frameCall:
			err = s.start(ctx, payload)
		case frameCancel:
			if len(payload) != 8 {
				return fmt.Errorf("peer: cancel of %d bytes: %w", len(payload), errFrame)
			}
			s.mu.Lock()
			cancel := s.running[binary.BigEndian.Uint64(payload)]
			s.mu.Unlock()
			if cancel != nil {
				cancel()
			}
		default:
			err = unexpectedFrame(t)
		}
		if err != nil {
			return err
		}
	}
}

// start runs the handler of a call.
func (s *callServer) start(ctx context.Context, payload []byte) error {
	if len(payload) < callHeaderBytes {
		return fmt.Errorf("peer: call of %d bytes: %w", len(payload), errFrame)
	}
	id, timeout := binary.BigEndian.Uint64(payload), binary.BigEndian.Uint32(payload[8:])
	method, body, ok := cutText(payload[12:])
	if !ok {
		return fmt.Errorf("peer: call of %d bytes: %w", len(payload), errFrame)
	}
	s.p.mu.Lock()
	handler := s.p.mu.handlers[method]
	s.p.mu.Unlock()
	if handler == nil {
		return s.respond(id, nil, unknownMethod(method))
	}
	if m := (*s.p.members.Load())[s.conn.id]; m == nil || m.provisionalSince() > 0 {
		// A provisional member may only send raft messages and snapshots; see admit.
		return s.respond(id, nil, lineage.ErrUnknownCaller)
	}

	var cancel context.CancelFunc
	if timeout > 0 {
		ctx, cancel = context.WithTimeout(ctx, time.Duration(timeout)*time.Millisecond)
	} else {
		ctx, cancel = context.WithCancel(ctx)
	}
	s.mu.Lock()
	_, twice := s.running[id]
	full := len(s.running) >= s.p.o.CallsMax
	if !full && !twice {
		s.running[id] = cancel
	}
	s.mu.Unlock()
	switch {
	case twice:
		cancel()
		return fmt.Errorf("peer: call %d twice: %w", id, errFrame)
	case full:
		cancel()
		return s.respond(id, nil, fault.TooManyRequests)
	}
	body = append([]byte(nil), body...)
	s.handlers.Go(func() {
		defer cancel()
		response, err := handler(ctx, s.conn.id, body)
		s.mu.Lock()
		delete(s.running, id)
		s.mu.Unlock()
		if s.respond(id, response, err) != nil {
			s.conn.raw.Close() // ends the reader too
		}
	})
	return nil
}

func (s *callServer) respond(id uint64, response []byte, err error) error {
	kind, code := uint8(responseDone), uint32(0)
	if err == nil && len(response)+13 > s.p.o.MessageBytes {
		err = fmt.Errorf("the response has %d bytes, at most %d can be sent", len(response), s.p.o.MessageBytes-13)
	}
	if f := fault.Of(err); f != nil {
		kind, code, response = responseRefused, uint32(f.Code), []byte(f.Text)
	} else if err != nil {
		kind, response = responseFailed, []byte(err.Error())
	}
	return s.conn.write(func(w *frameWriter) {
		w.open()
		w.buf = binary.BigEndian.AppendUint64(w.buf, id)
		w.buf = append(w.buf, kind)
		w.buf = binary.BigEndian.AppendUint32(w.buf, code)
		w.buf = append(w.buf, response...)
		w.close(frameResponse)
	})
}
