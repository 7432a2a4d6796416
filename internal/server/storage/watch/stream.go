package watch

import (
	"context"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/simhook"
)

// Request describes a watcher.
type Request struct {
	ID   int64 // 0: the stream chooses one
	Span state.Span
	From state.Revision // first revision to send; 0: the next one

	NoPut    bool // omit puts
	NoDelete bool // omit deletions
	Previous bool // send with each event the pair that it replaced
	Progress bool // report the watcher's position at intervals while it is idle, and after a compaction
	Fragment bool // the events of a revision may be sent in several responses

	Count   *atomic.Int64 // incremented while the watcher exists; may be nil
	Refusal error         // if not nil, the stream rejects the watcher with this reason

	PrefixCount *atomic.Int64 // a second counter like Count
}

// Message is the next thing to send to the client.
type Message struct {
	ID       int64          // the watcher's ID; NoID for a refused watcher or for all watchers
	Revision state.Revision // the store's revision; in a progress message, the watcher's position

	Created   bool
	Canceled  bool
	Reason    string         // why the request was refused
	Compacted state.Revision // the watcher asked for events before this, which are compacted

	Events   []Event // valid until the next message is requested
	Same     bool    // the events equal those of the last message that had any
	Fragment bool    // the events may be sent in several responses

	// Large replaces Events for one large revision: see Stream.AllowLarge. Each iteration reads the
	// events from the table again. There may be none.
	Large iter.Seq2[Event, error]
}

// Progress reports whether the message contains only the position of a watcher: every
// event up to its revision was sent.
func (m Message) Progress() bool {
	return !m.Created && !m.Canceled && len(m.Events) == 0 && m.Large == nil
}

// Event is one change, and the pair that it replaced if that was requested.
type Event struct {
	*state.Event
	Previous []byte // encoded pair, or nil
}

// NoID is the ID of a refused watcher, or stands for all watchers of a stream.
const NoID = -1

// Reasons for refusing a watcher, as clients know them.
const (
	emptyRange  = "mvcc: watcher range is empty"
	duplicateID = "mvcc: duplicate watch ID provided on the WatchStream"
)

// limits bound the memory of a stream (WA4). A single revision may exceed them, unless the
// stream has AllowLarge.
type limits struct {
	// Published events for a client that does not read. Beyond these, cursors
	// become unsynced and read history when the client reads again.
	queueEvents int
	queueBytes  int64
	replies     int // number of unread replies at which further requests block

	messageBytes  int   // approximate size of a message
	revisionBytes int64 // size of a revision's events and previous pairs beyond which it is large

	// One piece of history. Synced cursors receive new events between pieces.
	pieceBytes     int64
	pieceRevisions state.Revision
}

var defaultLimits = limits{
	queueEvents: 4096, queueBytes: 1 << 20, replies: 128,
	messageBytes: 32 << 10, revisionBytes: 4 << 20,
	pieceBytes: 256 << 10, pieceRevisions: 10_000,
}

// lowered returns the limits after package simhook has been applied.
func (l limits) lowered() limits {
	l.queueEvents = simhook.Apply(simhook.WatchQueue, l.queueEvents)
	l.revisionBytes = simhook.Apply(simhook.WatchRevision, l.revisionBytes)
	l.pieceBytes = simhook.Apply(simhook.WatchPiece, l.pieceBytes)
	return l
}

// cursor is the position of one watcher in history.
type cursor struct {
	sub        *subscription
	next, prev *cursor // links in the subscription's list of cursors
	id         int64
	counts     [2]*atomic.Int64 // see Request.Count

	noPut, noDelete, previous, progress, fragment bool

	// Owned by Next as soon as the cursor is attached.
	unsynced bool
	canceled bool
	busy     bool           // received an event since progress was last considered
	from     state.Revision // earlier events are not sent
}

func (c *cursor) wants(e *state.Event) bool {
	return !(e.Deleted && c.noDelete) && !(!e.Deleted && c.noPut)
}

// Stream holds the watchers of one client. Watch, Cancel and Progress are
// called by one goroutine; Next, Try and More by one, which may be another.
type Stream struct {
	// Immutable.
	hub    *Hub
	permit func(state.Span) error // nil: all spans are permitted; see Permit
	wake   chan struct{}          // capacity 1: the queue may hold something new
	space  chan struct{}          // capacity 1: replies were taken

	staged []delivery // owned by the caller of Publish

	mu struct {
		sync.Mutex
		err      error                    // why the stream has ended
		cursors  map[int64]*cursor        // by ID; nil: canceled by compaction, the ID remains in use
		keyBytes int                      // total size of the live cursors' keys and range ends
		live     int                      // cursors that are not canceled
		nextID   int64                    // next candidate for an automatically assigned ID
		future   map[int64]state.Revision // start of the cursors that begin after the head
		queue    queue
		notify   func() // called with every wake; may be nil
		progress bool   // the client requested the position of all watchers

		compacted bool // the history was compacted since the queue was last taken
	}

	// Owned by Next.
	head     state.Revision // the queue's head when it was last taken
	out      assembler
	history  history
	progress progress
}

// Open returns a stream without watchers. It must be closed.
func (h *Hub) Open() *Stream {
	s := &Stream{hub: h, wake: make(chan struct{}, 1), space: make(chan struct{}, 1)}
	s.out = assembler{messageBytes: h.limits.messageBytes, previous: h.previous, shared: shared{at: none}}
	// Spread the reports of streams that were opened together.
	s.progress.interval = h.options.ProgressInterval
	s.progress.interval += rand.N(s.progress.interval/10 + 1)
	s.mu.cursors = map[int64]*cursor{}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.mu.closed {
		s.mu.err = fault.Stopped
		return s
	}
	h.mu.streams[s] = struct{}{}
	h.metrics.streams.Add(1)
	return s
}

// Close ends the stream and all its watchers. Next must have returned.
func (s *Stream) Close() {
	h := s.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, open := h.mu.streams[s]; !open {
		return
	}
	delete(h.mu.streams, s)
	for _, c := range s.mu.cursors {
		if c != nil {
			s.detach(c)
		}
	}
	s.mu.err = fault.WatchCanceled
	h.metrics.streams.Add(-1)
	h.metrics.pending.Add(int64(len(s.mu.queue.replies) - len(s.mu.queue.deliveries)))
	h.metrics.slow.Add(-int64(len(s.history.unsynced)))
	s.progress.stop()
	s.signal()
}

// end makes Next return err and refuses further requests.
func (s *Stream) end(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.err = err
	s.signal()
}

// signal wakes Next. The caller holds s.mu.
func (s *Stream) signal() {
	wake(s.wake)
	if s.mu.notify != nil {
		s.mu.notify()
	}
}

func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default: // already signaled
	}
}

// Notify registers f, which is called whenever Try may return something. f must
// not block or call the stream.
func (s *Stream) Notify(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.notify = f
}

// Watch creates a watcher or refuses it. Next returns the reply. Watch blocks
// while the client leaves too many replies unread.
func (s *Stream) Watch(ctx context.Context, r Request) error {
	return s.request(ctx, func() (reply, bool) {
		refuse := func(reason string) (reply, bool) {
			return reply{message: Message{ID: NoID, Created: true, Canceled: true, Reason: reason}}, true
		}
		key, end := string(r.Span.Key), string(r.Span.End)
		_, used := s.mu.cursors[r.ID]
		if r.From < 0 {
			return refuse(fault.Compacted.Text)
		}
		if err := s.permitted(r.Span); err != nil {
			return refuse(err.Error())
		}
		switch {
		case r.Refusal != nil:
			return refuse(r.Refusal.Error())
		case end != "" && end != "\x00" && key >= end:
			return refuse(emptyRange)
		case r.ID != 0 && used:
			return refuse(duplicateID)
		case r.ID == 0:
			for used := true; used; s.mu.nextID++ {
				r.ID = s.mu.nextID
				_, used = s.mu.cursors[r.ID]
			}
		}
		head := s.hub.Head()
		c := &cursor{
			id: r.ID, from: r.From, counts: [2]*atomic.Int64{r.Count, r.PrefixCount},
			noPut: r.NoPut, noDelete: r.NoDelete, previous: r.Previous, progress: r.Progress, fragment: r.Fragment,
		}
		if r.From == 0 {
			c.from = head + 1
		}
		c.unsynced = c.from <= head
		if c.from > head+1 {
			if s.mu.future == nil {
				s.mu.future = map[int64]state.Revision{}
			}
			s.mu.future[c.id] = c.from
		}
		s.attach(c, key, end)
		return reply{Message{ID: c.id, Created: true}, c}, true
	})
}

// Permit sets a function that returns why the client may not watch a span, or nil. It must
// be set before the first watcher. It is called for each new watcher, and by Recheck for
// all of them, with locks held: it must not block.
func (s *Stream) Permit(permit func(state.Span) error) { s.permit = permit }

func (s *Stream) permitted(span state.Span) error {
	if s.permit == nil {
		return nil
	}
	return s.permit(span)
}

// recheck cancels the watchers that are no longer permitted. The caller holds hub.mu.
func (s *Stream) recheck() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(s.mu.cursors)) {
		c := s.mu.cursors[id]
		if c == nil {
			continue
		}
		if err := s.permitted(state.Span{Key: []byte(c.sub.key), End: []byte(c.sub.end)}); err != nil {
			s.detach(c)
			s.mu.cursors[id] = nil
			s.mu.queue.reply(reply{Message{ID: id, Canceled: true, Reason: err.Error(), Revision: s.hub.Head()}, c})
			s.signal()
		}
	}
}

// Cancel ends a watcher. An unknown ID is ignored.
func (s *Stream) Cancel(ctx context.Context, id int64) error {
	return s.request(ctx, func() (_ reply, ok bool) {
		c, ok := s.mu.cursors[id]
		if c != nil {
			s.detach(c)
		}
		delete(s.mu.cursors, id)
		return reply{Message{ID: id, Canceled: true}, c}, ok
	})
}

// request calls do with the hub and the stream locked and queues the reply, if
// there is one.
func (s *Stream) request(ctx context.Context, do func() (reply, bool)) error {
	for {
		s.mu.Lock()
		full := len(s.mu.queue.replies) >= s.hub.limits.replies
		s.mu.Unlock()
		if !full {
			break
		}
		select {
		case <-s.space:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.err != nil {
		return s.mu.err
	}
	if r, ok := do(); ok {
		r.message.Revision = s.hub.Head()
		s.mu.queue.reply(r)
		s.signal()
	}
	return nil
}

// Progress requests a report once all watchers are at the same position.
// Requests that come before the report are answered together. There is no report
// without watchers, or while one of them begins after the head.
func (s *Stream) Progress() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.started(s.hub.Head()) {
		s.mu.progress = true
		s.signal()
	}
}

// watcherBytes estimates the memory of a watcher besides its keys.
const watcherBytes = 256

// Bytes estimates the memory of the watchers.
func (s *Stream) Bytes() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.keyBytes + s.mu.live*watcherBytes
}

// started reports whether there are watchers, and all of them begin at the head or
// before. Otherwise a progress message would be wrong for a watcher that begins later.
// The caller holds s.mu.
func (s *Stream) started(head state.Revision) bool {
	for id, from := range s.mu.future {
		if from > head+1 {
			return false
		}
		delete(s.mu.future, id)
	}
	return s.mu.live > 0
}

// attach subscribes a cursor. The caller holds hub.mu and s.mu.
func (s *Stream) attach(c *cursor, key, end string) {
	sub := s.hub.mu.index.add(s, key, end)
	c.sub, c.next = sub, sub.cursors
	if c.next != nil {
		c.next.prev = c
	}
	sub.cursors = c
	s.mu.cursors[c.id] = c
	s.mu.live++
	s.mu.keyBytes += len(key) + len(end)
	s.countWatcher(c, 1)
}

func (s *Stream) countWatcher(c *cursor, n int64) {
	s.hub.metrics.watchers.Add(n)
	for _, count := range c.counts {
		if count != nil {
			count.Add(n)
		}
	}
}

// detach ends the subscription of a cursor; its ID remains in use. The caller
// holds hub.mu and s.mu.
func (s *Stream) detach(c *cursor) {
	if c.next != nil {
		c.next.prev = c.prev
	}
	if c.prev != nil {
		c.prev.next = c.next
	} else if c.sub.cursors = c.next; c.next == nil {
		s.hub.mu.index.remove(c.sub)
	}
	c.next, c.prev = nil, nil
	delete(s.mu.future, c.id)
	s.mu.live--
	s.mu.keyBytes -= len(c.sub.key) + len(c.sub.end)
	s.countWatcher(c, -1)
}

// push publishes the staged events. The caller holds hub.mu.
func (s *Stream) push(head state.Revision) {
	s.mu.Lock()
	if s.mu.queue.push(s.staged, &s.hub.limits) {
		s.hub.metrics.pending.Add(int64(len(s.staged)))
	}
	s.mu.queue.head = head
	s.signal()
	s.mu.Unlock()
	s.staged = reuse(s.staged)
}

// noteCompaction makes the stream report the position of each watcher that wants progress.
func (s *Stream) noteCompaction() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.compacted = true
	s.signal()
}

// dropAll records that the events from a revision up to head were not
// published. The caller holds hub.mu.
func (s *Stream) dropAll(from, head state.Revision) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.mu.cursors {
		if c != nil {
			s.mu.queue.drop(c.sub, from)
		}
	}
	s.mu.queue.full = true
	s.mu.queue.head = head
	s.signal()
}

// Next returns the next message and blocks until there is one. It fails with
// the error of ctx if it would have to block, with a fault if the stream has
// ended, or if the table cannot be read.
func (s *Stream) Next(ctx context.Context) (Message, error) {
	for {
		if m, ok, err := s.Try(ctx); ok || err != nil {
			return m, err
		}
		select {
		case <-s.wake:
		case <-s.progress.fired():
			s.progress.fires = time.Time{} // tick sets the timer again
		case <-ctx.Done():
			return Message{}, ctx.Err()
		}
	}
}

// Try returns the next message if there is one. It may pause while it reads old
// history, and does not block otherwise.
func (s *Stream) Try(ctx context.Context) (m Message, ok bool, err error) {
	for {
		if m, ok, err := s.More(); ok || err != nil {
			return m, ok, err
		}
		synced := len(s.history.unsynced) == 0
		if m, ok := s.progress.next(s.head, synced); ok {
			return m, true, nil
		}
		// A piece of history and the queue take turns: neither delays the other, and a
		// cancellation in the queue ends the reading of history.
		if s.history.wasRead = !s.history.wasRead; s.history.wasRead {
			if err := s.readHistory(ctx); err != nil {
				return Message{}, false, err
			}
			if !s.out.empty() {
				continue
			}
			s.out.reset() // history without events for these cursors
		}
		switch more, err := s.take(); {
		case err != nil:
			return Message{}, false, err
		case !more && len(s.history.unsynced) == 0:
			return Message{}, false, nil
		}
	}
}

// More returns the next message if it is already assembled: a caller that sends
// several messages at once calls it until there is none.
func (s *Stream) More() (m Message, ok bool, err error) {
	m, ok, err = s.out.next()
	s.hub.metrics.events.Add(uint64(len(m.Events)))
	return m, ok, err
}

// take moves the queue to the assembler and reports whether there is anything new to do.
func (s *Stream) take() (more bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.err != nil {
		return false, s.mu.err
	}
	q := &s.mu.queue
	// No publisher is between its push and the new head while this stream is
	// locked, so every event up to the head is in the queue.
	s.head = max(q.head, s.hub.Head())
	s.progress.requested = (s.progress.requested || s.mu.progress) && s.started(s.head)
	s.mu.progress = false

	gaps := q.gaps
	s.out.deliveries, q.deliveries = q.deliveries, s.out.deliveries
	s.out.replies, q.replies = q.replies, s.out.replies
	q.gaps, q.bytes, q.full, q.head = nil, 0, false, s.head

	s.distribute()
	for _, g := range gaps {
		g.sub.dropped = false
		for c := g.sub.cursors; c != nil; c = c.next {
			if !c.unsynced {
				c.from = max(c.from, g.from)
				s.markUnsynced(c)
			}
		}
	}
	if len(s.out.replies) > 0 {
		wake(s.space)
	}
	if s.mu.compacted {
		s.mu.compacted = false
		s.progress.force()
	}
	due := s.progress.tick()
	return due || len(s.out.deliveries) > 0 || len(gaps) > 0 || s.progress.requested, nil
}

// distribute makes the deliveries that were taken ready to be sent, and handles the
// replies among them. The caller holds s.mu.
func (s *Stream) distribute() {
	a := &s.out
	replies := 0
	for i, d := range a.deliveries {
		if d.sub != nil {
			a.link(d.sub, int32(i))
			continue
		}
		a.flush()
		r := &a.replies[replies]
		replies++
		a.addReply(r)
		switch c := r.cursor; {
		case c == nil:
		case r.message.Canceled:
			c.canceled = true
		default:
			if c.unsynced {
				s.markUnsynced(c)
			}
			if c.progress {
				s.progress.add(c)
			}
		}
	}
	a.flush()
	s.hub.metrics.pending.Add(int64(replies - len(a.deliveries)))
}

// markUnsynced makes a cursor read history.
func (s *Stream) markUnsynced(c *cursor) {
	c.unsynced = true
	s.history.unsynced = append(s.history.unsynced, c)
	s.hub.metrics.slow.Add(1)
}
