package peer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"sync"
	"syscall"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/transport/socket"
)

// item is a queued message or call.
type item struct {
	message *pb.Message
	call    *call
	size    int
}

// sender keeps one connection to a member open and sends its queue. It never
// sends a message twice: what a broken connection had taken is lost, and raft
// sends what is still needed.
type sender struct {
	// Immutable.
	to      *member
	channel Channel
	wake    chan struct{} // capacity 1: the queue is no longer empty
	retry   chan struct{} // capacity 1: connect now

	// Owned by the goroutine of run.
	batch []item // items taken from the queue
	next  int    // index of the first unwritten item in batch

	closed bool // owned by run: the other member has closed the last connection; see noteEnd

	mu struct {
		sync.Mutex
		queue   []item
		count   int              // number of unwritten items in queue and batch
		bytes   int              // total size of those items
		down    bool             // the last attempt to connect failed
		conn    *connection      // nil while there is none
		offered time.Duration    // when sendAtOnce last tried to send, relative to Peers.epoch
		pending map[uint64]*call // calls without a response, by ID
	}
}

func newSender(m *member, channel Channel) *sender {
	s := &sender{to: m, channel: channel, wake: make(chan struct{}, 1), retry: make(chan struct{}, 1)}
	s.mu.pending = map[uint64]*call{}
	return s
}

// enqueue adds an item, or returns false if the queue is full or the member
// cannot be reached. A full queue drops the newest item: dropping an older one
// would leave a gap that makes the rest useless, while raft repeats what is
// missing at the end.
func (s *sender) enqueue(it item) bool {
	o := &s.to.p.o
	s.mu.Lock()
	exceedsBytes := s.mu.count > 0 && s.mu.bytes+it.size > o.QueueBytes
	if s.mu.down || s.mu.count >= o.QueueMessages || exceedsBytes {
		s.mu.Unlock()
		return false
	}
	taken, wake := s.sendAtOnce(it)
	if !taken {
		s.mu.queue = append(s.mu.queue, it)
		s.mu.count++
		s.mu.bytes += it.size
		wake = len(s.mu.queue) == 1
	}
	s.mu.Unlock()
	if wake {
		select {
		case s.wake <- struct{}{}:
		default: // already notified
		}
	}
	return true
}

// sendAtOnce sends an isolated small message from the caller's goroutine, which costs less than to wake the writer.
// Messages in quick succession are queued, so that they share a system call. s.mu is held.
func (s *sender) sendAtOnce(it item) (taken, wake bool) {
	const isolated = 50 * time.Microsecond
	if it.message == nil || it.size > socket.OfferMax || s.mu.count > 0 || s.mu.conn == nil {
		return false, false
	}
	if time.Since(s.to.p.epoch)-s.mu.offered < isolated {
		return false, false
	}
	taken, wake = s.mu.conn.offer(it.message)
	s.mu.offered = time.Since(s.to.p.epoch)
	return taken, wake
}

// run keeps the channel connected until ctx ends.
func (s *sender) run(ctx context.Context) {
	backoff := s.to.p.o.backoff()
	for {
		if s.channel == Calls && !s.waitForCall(ctx) {
			break
		}
		began := time.Now()
		conn, err := s.to.connect(ctx, s.channel)
		connected := err == nil
		if connected {
			began = time.Now()
			s.connected(conn)
			err = s.use(ctx, conn)
			s.disconnected(ctx, err)
		}
		if ctx.Err() != nil {
			break
		}
		if !connected {
			s.connectFailed(err)
		}
		s.noteEnd(connected, err)
		delay := s.redialDelay(&backoff, err)
		if connected && time.Since(began) > delay {
			backoff.Reset()
		} else if !s.waitBackoff(ctx, delay) {
			break
		}
	}
	s.dropQueue(errUnreachable, true)
}

// redialDelay advances the backoff after an attempt that ended with err, and returns the pause before the next attempt.
func (s *sender) redialDelay(backoff *pause.Backoff, err error) time.Duration {
	backoff.Max = s.to.p.o.BackoffMax
	if r, ok := refused(err); ok && r == Removed {
		return 10 * backoff.Max // a removal is final
	}
	if s.channel == Urgent && errors.Is(err, syscall.ECONNREFUSED) {
		// Redial a closed port often. A member that restarts without its data waits only briefly for such a
		// connection, which keeps it from bootstrapping a second cluster. Later pauses double from this one.
		backoff.Max = min(backoff.Max, 300*time.Millisecond)
	}
	return backoff.Next()
}

// waitForCall waits for the first call, so that channel Calls connects only
// when it is used. It returns false when ctx ends.
func (s *sender) waitForCall(ctx context.Context) bool {
	s.mu.Lock()
	s.mu.down = false
	waiting := s.mu.count > 0
	s.mu.Unlock()
	if waiting {
		return true
	}
	select {
	case <-s.wake:
		return true
	case <-ctx.Done():
		return false
	}
}

// waitBackoff waits for the backoff or for retryNow. It returns false when ctx
// ends.
func (s *sender) waitBackoff(ctx context.Context, backoff time.Duration) bool {
	select { // ignore requests from before the last attempt
	case <-s.retry:
	default:
	}
	timer := time.NewTimer(s.to.p.o.jitter(backoff))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-s.retry:
	case <-ctx.Done():
		return false
	}
	return true
}

// connected records a new connection.
func (s *sender) connected(conn *connection) {
	if s.channel != Calls {
		conn.allowOffers()
	}
	s.mu.Lock()
	s.mu.down, s.mu.conn = false, conn
	s.mu.Unlock()
	if s.channel != Urgent {
		return
	}
	m := s.to
	m.mu.Lock()
	m.mu.active, m.mu.err, m.mu.logged = time.Now(), nil, ""
	m.showActive(1)
	m.mu.Unlock()
	m.p.o.Logger.Info("peer became active", "peer-id", hex(m.id), "server-version", conn.server)
}

// disconnected records the end of a connection.
func (s *sender) disconnected(ctx context.Context, err error) {
	s.mu.Lock()
	s.mu.conn = nil
	s.mu.Unlock()
	m := s.to
	if s.channel == Urgent {
		m.mu.Lock()
		m.mu.active, m.mu.err = time.Time{}, err
		m.showActive(0)
		m.mu.Unlock()
	}
	if ctx.Err() != nil {
		return
	}
	m.recordResponse(nil, err)
	if s.channel == Urgent {
		m.p.metrics.disconnected.With(hex(m.p.o.ID), hex(m.id)).Inc()
		m.p.o.Logger.Warn("peer became inactive", "peer-id", hex(m.id), "error", err)
	}
	m.p.o.Unreachable(m.id) // messages may have been lost with the connection
}

// connectFailed records that the member cannot be reached, and drops the queue:
// by the time of the next connection, raft has newer messages.
func (s *sender) connectFailed(err error) {
	s.dropQueue(fmt.Errorf("%w: %w", errUnreachable, err), true)
	m := s.to
	if s.channel != Urgent {
		return
	}
	m.mu.Lock()
	m.mu.err = err
	text := err.Error()
	if r, ok := refused(err); ok {
		text = r.String() // without details, which may differ each time
	}
	repeated := text == m.mu.logged
	m.mu.logged = text
	m.mu.Unlock()
	if !repeated && !errors.Is(err, errOwnAddress) {
		m.p.o.Logger.Warn("cannot connect to peer", errorAttrs("peer-id", hex(m.id), err)...)
	}
}

// dropQueue drops all items and ends queued calls with an error.
func (s *sender) dropQueue(why error, down bool) {
	s.mu.Lock()
	queue := s.mu.queue
	s.mu.queue = nil
	s.mu.count, s.mu.bytes, s.mu.down = 0, 0, down
	s.mu.Unlock()
	messages := 0
	for _, it := range append(s.batch[s.next:], queue...) {
		if it.call != nil {
			it.call.end(nil, why)
		} else {
			messages++
		}
	}
	s.batch, s.next = nil, 0
	if messages > 0 {
		s.to.lost(messages)
	}
}

var errClosedByPeer = errors.New("peer: connection closed by the other member")

// use sends the queue over a connection until that breaks or ctx ends. When ctx
// ends, it first sends what is queued.
func (s *sender) use(ctx context.Context, conn *connection) error {
	ended := make(chan struct{})
	var readErr error
	go func() {
		defer close(ended)
		readErr = s.readLoop(conn)
		conn.raw.Close() // unblocks the writer
	}()
	writeErr := s.writeLoop(ctx, conn, ended)
	if writeErr == nil && ctx.Err() != nil {
		s.drain(conn, ended)
	}
	conn.raw.Close()
	<-ended
	s.failPending()
	if writeErr != nil && (readErr == nil || errors.Is(readErr, net.ErrClosed)) {
		return writeErr
	}
	return readErr
}

func (s *sender) writeLoop(ctx context.Context, conn *connection, ended <-chan struct{}) error {
	interval := s.to.p.o.PingInterval
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	var pinged time.Time
	for {
		now := time.Now()
		ping := now.Sub(pinged) >= interval-interval/8 // a tick that follows a late one comes a little early
		if ping {
			pinged = now
		}
		more, err := s.writeBatch(conn, ping, now)
		if err != nil {
			return err
		}
		if more {
			select {
			case <-ended:
				return nil
			case <-ctx.Done():
				return nil
			default:
			}
			continue
		}
		select {
		case <-s.wake:
		case <-ticker.C:
		case <-ended:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}

// drain sends what is queued and waits until the other member has read it.
// Closing a connection with unread input would reset it and discard data in
// flight, so only the sending direction is closed first.
func (s *sender) drain(conn *connection, ended <-chan struct{}) {
	late := time.AfterFunc(s.to.p.o.DrainTime, func() { conn.raw.Close() })
	defer late.Stop()
	for more := true; more; {
		var err error
		if more, err = s.writeBatch(conn, false, time.Time{}); err != nil {
			return
		}
	}
	if half, ok := conn.raw.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		<-ended
	}
}

// writeBatch writes a batch of the queue, with a ping if one is due, and
// reports whether more is queued.
func (s *sender) writeBatch(conn *connection, ping bool, now time.Time) (more bool, err error) {
	if s.next == len(s.batch) {
		clear(s.batch)
		s.mu.Lock()
		s.batch, s.mu.queue = s.mu.queue, s.batch[:0]
		s.mu.Unlock()
		s.next = 0
	}
	messages, items, bytes := 0, 0, 0
	err = conn.write(func(w *frameWriter) {
		if ping {
			conn.ping(w, now)
		}
		for ; s.next < len(s.batch) && len(w.buf) < s.to.p.o.BatchBytes; s.next++ {
			it := s.batch[s.next]
			s.batch[s.next] = item{}
			items++
			bytes += it.size
			if it.call != nil {
				s.encodeCall(w, it.call)
			} else if s.encode(w, it.message) {
				messages++
			}
		}
	})
	s.mu.Lock()
	s.mu.count -= items
	s.mu.bytes -= bytes
	more = s.next < len(s.batch) || len(s.mu.queue) > 0
	s.mu.Unlock()
	if err != nil && messages > 0 {
		s.to.lost(messages)
	}
	return more, err
}

func (s *sender) encode(w *frameWriter, m *pb.Message) bool {
	if err := w.addMessage(m, s.to.p.o.MessageBytes); err != nil {
		s.to.p.o.Logger.Error("message cannot be sent", "peer-id", hex(s.to.id), "type", m.GetType(), "error", err)
		s.to.lost(1)
		return false
	}
	return true
}

// readLoop reads the other member's responses until the connection ends.
func (s *sender) readLoop(conn *connection) error {
	for {
		t, payload, err := conn.in.next()
		if err != nil {
			return failure("read", closedByPeer(err))
		}
		switch t {
		case framePong:
			s.recordRoundTrip(payload)
		case frameAlive:
		case frameResponse:
			if err := s.handleResponse(payload); err != nil {
				return err
			}
		case frameBye:
			return parseBye(payload)
		case frameCallback:
			if err := s.to.handleCallback(payload); err != nil {
				return err
			}
		default:
			return unexpectedFrame(t)
		}
	}
}

func closedByPeer(err error) error {
	if isEOF(err) {
		return errClosedByPeer
	}
	return err
}

// recordRoundTrip evaluates the response to a ping. Only channel Urgent measures
// the network: on the others a ping waits behind larger frames.
func (s *sender) recordRoundTrip(pong []byte) {
	if s.channel != Urgent || len(pong) != 16 {
		return
	}
	m := s.to
	now := time.Now()
	trip := now.Sub(m.p.epoch) - time.Duration(binary.BigEndian.Uint64(pong))
	if trip < 0 {
		return
	}
	there := time.Unix(0, int64(binary.BigEndian.Uint64(pong[8:])))
	m.p.metrics.roundTrip.With(hex(m.id)).Observe(trip.Seconds())
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.lastResponse = now
	m.mu.roundTrip, m.mu.clockAhead = trip, there.Sub(now.Add(-trip/2).Round(0))
	m.mu.roundTrips.add(trip)
}
