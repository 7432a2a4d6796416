package load

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// A StreamLoad is a load of streaming calls.
type StreamLoad interface {
	// Caller returns the caller with the given number. Callers share nothing.
	Caller(number, of int, random *rand.Rand) StreamCaller
}

// A StreamCaller makes one streaming call, and sends and receives its messages.
type StreamCaller interface {
	// Open sends the first messages, and returns the method to call.
	Open(*Call) Method

	// Receive handles a message, which is valid only during the call. An error
	// means that the message is wrong.
	Receive(line *Call, message []byte) error
}

// Call is the streaming call of a StreamCaller. It is valid only in the methods
// of the latter.
type Call struct {
	conn   *conn
	stream *stream
}

// Send sends the message that fill appends.
func (l *Call) Send(fill func([]byte) []byte) {
	s := l.stream
	if len(s.rest) == 0 {
		s.buffer = s.buffer[:0]
	}
	sent, start := len(s.buffer)-len(s.rest), len(s.buffer)
	s.buffer = fill(append(s.buffer, 0, 0, 0, 0, 0))
	binary.BigEndian.PutUint32(s.buffer[start+1:], uint32(len(s.buffer)-start-5))
	s.rest = s.buffer[sent:]
}

// Now returns when the current message was received.
func (l *Call) Now() time.Time { return l.conn.now }

// Ready reports, once for each stream, that it is ready for the measurement.
func (l *Call) Ready() {
	if l.conn.run.starting.Add(-1) == 0 {
		close(l.conn.run.ready)
	}
}

// Count adds to the number of received events.
func (l *Call) Count(n int) {
	l.conn.events.Add(int64(n))
	if l.conn.run.measuring.Load() {
		l.conn.done += int64(n)
	}
}

// AddLatency records a latency.
func (l *Call) AddLatency(d time.Duration) {
	if l.conn.run.measuring.Load() {
		l.conn.latency.Add(d)
	}
}

// startStream starts the call of a StreamCaller.
func (c *conn) startStream(s *stream) {
	line := Call{c, s}
	c.begin(s, s.streamCaller.Open(&line))
	c.sendStream(s)
}

// sendStream sends the messages of a StreamCaller.
func (c *conn) sendStream(s *stream) {
	if !c.push(s) && !slices.Contains(c.blocked, s) {
		c.blocked = append(c.blocked, s)
	}
}

// receiveMessages passes complete messages to the StreamCaller.
func (c *conn) receiveMessages(s *stream, data []byte) error {
	if len(s.message) > 0 {
		s.message = append(s.message, data...)
		data = s.message
	}
	line := Call{c, s}
	for len(data) >= 5 {
		n := int(binary.BigEndian.Uint32(data[1:]))
		if len(data)-5 < n {
			break
		}
		if data[0] != 0 {
			return errors.New("the response is compressed, which was not requested")
		}
		if err := s.streamCaller.Receive(&line, data[5:5+n]); err != nil {
			return err
		}
		data = data[5+n:]
	}
	s.message = append(s.message[:0], data...)
	c.sendStream(s)
	return nil
}

func (r *run) streamCaller(number int) StreamCaller {
	return r.streamLoad.Caller(number, r.options.Conns*r.options.Streams, r.random(number))
}

// Streams are the open streams of a load.
type Streams struct {
	run    *run
	conns  []*conn
	loops  sync.WaitGroup
	result Result
}

// Open starts the streams, and returns when all are ready. Close must be called.
func Open(ctx context.Context, talks StreamLoad, o Options) (*Streams, error) {
	r := newRun(o)
	r.streamLoad, r.ready = talks, make(chan struct{})
	r.starting.Store(int64(r.options.Conns * r.options.Streams))
	conns, err := r.dial()
	if err != nil {
		return nil, err
	}
	t := &Streams{run: r, conns: conns}
	broken := make(chan struct{}, len(conns))
	for _, c := range conns {
		t.loops.Go(func() {
			c.loop()
			broken <- struct{}{}
		})
	}
	limit, cancel := context.WithTimeoutCause(ctx, readyTimeout, fmt.Errorf("load: not ready after %v", readyTimeout))
	defer cancel()
	select {
	case <-r.ready:
		return t, nil
	case <-broken:
		err = errors.New("load: a connection was closed before all streams were ready")
	case <-limit.Done():
		err = context.Cause(limit)
	}
	return nil, errors.Join(err, t.Close().FirstError)
}

const readyTimeout = 2 * time.Minute

// Received returns the number of events that all streams have received since
// their start.
func (t *Streams) Received() (sum int64) {
	for _, c := range t.conns {
		sum += c.events.Load()
	}
	return sum
}

// RequestProgress sends a progress request on each stream of a Watch. Any goroutine may call it, also after Close. It
// does not block, and requests that are not yet sent are merged.
func (t *Streams) RequestProgress() {
	for _, c := range t.conns {
		c.progress.Lock()
		c.progress.wanted = true
		_ = c.net.SetReadDeadline(time.Unix(1, 0)) // fails only if the connection is closed
		c.progress.Unlock()
	}
}

func (c *conn) sendProgressRequests() {
	c.progress.Lock()
	defer c.progress.Unlock()
	if !c.progress.wanted {
		return
	}
	c.progress.wanted = false
	_ = c.net.SetReadDeadline(time.Time{}) // if the connection is closed, the next read fails too
	for i := range c.streams {
		line := Call{c, &c.streams[i]}
		line.Send(appendProgressRequest)
		c.sendStream(line.stream)
	}
}

// Measure measures the streams for a duration, or until ctx ends.
func (t *Streams) Measure(ctx context.Context, d time.Duration) error {
	server, errBefore := t.run.options.Meter()
	client, start := ownCPU(), time.Now()
	t.run.measuring.Store(true)
	pause(ctx, nil, d)
	t.run.measuring.Store(false)
	t.result.Elapsed, t.result.ClientCPU = time.Since(start), ownCPU()-client
	after, errAfter := t.run.options.Meter()
	t.result.ServerCPU = after - server
	return errors.Join(errBefore, errAfter)
}

// Close closes the connections, and returns the measured results.
func (t *Streams) Close() *Result {
	t.run.ended.Store(true)
	closeAll(t.conns)
	t.loops.Wait()
	t.result.collect(t.conns)
	return &t.result
}

// Watch is a load of watch streams.
type Watch struct {
	Watchers int // on each stream, default 1

	// Span returns the range of a watcher, by its number among those of all
	// streams. An empty end means a single key.
	Span func(watcher int) (key, end []byte)

	From  int64 // start revision, default the next one
	Timed bool  // values contain the time of their put: measure latencies

	PrevKV bool // events also contain the previous value

	// Reached is called with the revision up to which a watcher has all events, after each response with events or
	// progress. It runs on the goroutine of the connection. Default: none.
	Reached func(revision int64)
}

func (l Watch) Caller(number, _ int, _ *rand.Rand) StreamCaller {
	l.Watchers = max(l.Watchers, 1)
	return &watcher{Watch: l, first: number * l.Watchers}
}

type watcher struct {
	Watch
	first   int
	created int
}

func (w *watcher) Open(line *Call) Method {
	for i := range w.Watchers {
		line.Send(func(b []byte) []byte {
			key, end := w.Span(w.first + i)
			return appendWatch(b, key, end, w.From, w.PrevKV)
		})
	}
	return WatchWatch
}

func (w *watcher) Receive(line *Call, message []byte) error {
	var each func([]byte) error
	if w.Timed {
		each = func(event []byte) error {
			p, err := readEvent(event)
			if err == nil {
				line.AddLatency(line.Now().Sub(stamped(p.value)))
			}
			return err
		}
	}
	t, err := readWatch(message, each)
	switch {
	case err != nil:
		return err
	case t.canceled:
		return fmt.Errorf("a watcher was canceled: %s", t.reason)
	case t.created:
		if w.created++; w.created == w.Watchers {
			line.Ready()
		}
	case w.Reached != nil:
		revision, err := readReached(message)
		if err != nil {
			return err
		}
		w.Reached(revision)
	}
	line.Count(t.events)
	return nil
}

// KeepAlive is a load of streams that renew leases, several at a time like a
// client with many leases. The leases have the IDs from 1 on.
type KeepAlive struct {
	Leases  int // of all streams, at least one for each
	AtATime int // concurrent requests on each stream, default 1
}

func (l KeepAlive) Caller(number, of int, _ *rand.Rand) StreamCaller {
	own := l.Leases / of
	return &renewer{
		first: int64(number*own) + 1,
		own:   int64(own),
		began: make([]time.Time, max(l.AtATime, 1)),
	}
}

type renewer struct {
	first, own int64
	sent       int64
	received   int64
	began      []time.Time // of the requests without a response, by number
}

func (r *renewer) id(n int64) int64 { return r.first + n%r.own }

func (r *renewer) send(line *Call) {
	r.began[r.sent%int64(len(r.began))] = line.Now()
	line.Send(func(b []byte) []byte { return appendKeepAlive(b, r.id(r.sent)) })
	r.sent++
}

func (r *renewer) Open(line *Call) Method {
	for range r.began {
		r.send(line)
	}
	return LeaseKeepAlive
}

// Receive expects the responses in the order of the requests.
func (r *renewer) Receive(line *Call, message []byte) error {
	g, err := readLease(message)
	if err != nil {
		return err
	}
	if want := r.id(r.received); g.id != want || g.seconds <= 0 {
		return fmt.Errorf("keep-alive of lease %d answered with lease %d for %d seconds", want, g.id, g.seconds)
	}
	line.AddLatency(line.Now().Sub(r.began[r.received%int64(len(r.began))]))
	line.Count(1)
	if r.received++; r.received == 1 {
		line.Ready()
	}
	r.send(line)
	return nil
}
