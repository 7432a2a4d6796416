package merge

import (
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/resume"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// cursor is a watcher at a member, with the client watchers that receive its
// events. It stays on one stream. All fields are under Watches.mu.
//
// A watcher can be attached to any cursor of its spec that has not passed it:
// earlier events than its own next are not sent to it (MG1).
type cursor struct {
	stream   *memberStream
	spec     spec
	next     int64 // first revision that was not received; 0: not known yet
	watchers map[*watcher]struct{}

	accepted bool  // a member has accepted it, on this stream or another one
	running  bool  // created on its stream
	id       int64 // its watch ID there
	closed   bool
}

// join attaches x to the most advanced suitable cursor, or to a new one.
func (w *Watches) join(x *watcher) {
	g := x.client.group
	var best *cursor
	for _, c := range g.cursors[x.spec] {
		suits := c.next > 0 && c.next <= x.next
		if x.next == 0 { // only the main stream is at the present revision
			suits = c.stream == g.main
		}
		if suits && (best == nil || c.next > best.next) {
			best = c
		}
	}
	if best == nil && x.next == 0 {
		best = w.openCursor(g.mainStream(), x.spec, 0)
	} else if best == nil {
		best = w.openCursor(g.newStream(), x.spec, x.next)
	}
	w.attach(x, best)
}

func (w *Watches) attach(x *watcher, c *cursor) {
	x.cursor = c
	c.watchers[x] = struct{}{}
	if c.accepted {
		w.start(x)
	}
}

// start announces x, whose cursor was accepted.
func (w *Watches) start(x *watcher) {
	if x.next == 0 {
		x.next = max(x.floor+1, x.cursor.next)
	}
	w.sendCreated(x)
	w.requestProgress(x.client.group)
}

// detach removes x from its cursor, and closes the cursor after its last
// watcher.
func (w *Watches) detach(x *watcher) {
	c := x.cursor
	if c == nil {
		return
	}
	x.next = c.position(x)
	x.cursor = nil
	delete(c.watchers, x)
	if len(c.watchers) == 0 {
		w.closeCursor(c)
	}
}

// position returns the first revision that may hold events for x that were not
// sent.
func (c *cursor) position(x *watcher) int64 {
	if !x.announced {
		return x.next
	}
	return max(x.next, c.next)
}

// openCursor creates a cursor on a stream.
func (w *Watches) openCursor(s *memberStream, what spec, next int64) *cursor {
	c := &cursor{stream: s, spec: what, next: next, watchers: map[*watcher]struct{}{}}
	s.group.cursors[what] = append(s.group.cursors[what], c)
	s.add(c)
	w.metrics.upstream.Add(1)
	w.metrics.merged.Add(-1)
	return c
}

func (w *Watches) closeCursor(c *cursor) {
	if c.closed {
		return
	}
	c.closed = true
	g := c.stream.group
	rest := slices.DeleteFunc(g.cursors[c.spec], func(other *cursor) bool { return other == c })
	g.cursors[c.spec] = rest
	if len(rest) == 0 {
		delete(g.cursors, c.spec)
	}
	c.stream.remove(c)
	w.metrics.upstream.Add(-1)
	w.metrics.merged.Add(1)
}

// release closes a cursor and returns its watchers.
func (w *Watches) release(c *cursor) map[*watcher]struct{} {
	all := c.watchers
	c.watchers = nil
	for x := range all {
		x.next = c.position(x)
		x.cursor = nil
	}
	w.closeCursor(c)
	return all
}

// move attaches the watchers of c to another cursor, which has not passed them,
// and closes c.
func (w *Watches) move(c, to *cursor) {
	for x := range w.release(c) {
		w.attach(x, to)
	}
}

// joinMain moves the watchers of a cursor that has caught up to the cursor on
// the main stream. It returns false if that one is further ahead.
func (w *Watches) joinMain(c *cursor) bool {
	g := c.stream.group
	if c.stream == g.main || c.closed {
		return true
	}
	main := g.mainCursor(c.spec)
	switch {
	case main == nil:
		w.continueOnMain(c, c.next)
	case main.next == 0 || main.next > c.next:
		return false
	default:
		w.move(c, main)
	}
	return true
}

// continueOnMain moves the watchers of c to a new cursor on the main stream.
func (w *Watches) continueOnMain(c *cursor, next int64) {
	main := w.openCursor(c.stream.group.mainStream(), c.spec, next)
	main.accepted = true
	w.move(c, main)
}

// mainCursor returns the cursor on the main stream, or nil.
func (g *group) mainCursor(what spec) *cursor {
	for _, c := range g.cursors[what] {
		if c.stream == g.main {
			return c
		}
	}
	return nil
}

// handleCreated processes the confirmation that a member has created c, at its
// revision.
func (w *Watches) handleCreated(c *cursor, revision int64) {
	if c.next == 0 {
		c.next = revision + 1
	}
	c.accepted, c.stream.group.accepted = true, true
	for x := range c.watchers {
		w.start(x)
	}
	s := c.stream
	if s == s.group.main {
		w.requestProgress(s.group)
		return
	}
	if c.next > revision+1 {
		// The cursor starts in the future. The member would not report progress
		// for a stream with such a watcher, so its watchers wait on the main
		// stream.
		main := s.group.mainCursor(c.spec)
		if main == nil || main.next == 0 || main.next > c.next {
			w.continueOnMain(c, revision+1)
		} else {
			w.move(c, main)
		}
		return
	}
	s.requestProgress() // detects when it has caught up
}

var errTokenExpired = status.Error(codes.Unavailable, "kvorum: the token has expired since the watch was created")

// handleRefused processes a member's refusal to create c.
func (w *Watches) handleRefused(c *cursor, m *pb.WatchResponse) {
	// A member would still serve the client's stream, whose token has expired since it was opened. The
	// client logs in again when it reopens the stream, as it does after a lost connection.
	expired := c.stream.group.accepted && strings.HasSuffix(m.CancelReason, fault.InvalidAuthToken.Text)
	for x := range w.release(c) {
		if expired {
			x.client.out.end(errTokenExpired)
			continue
		}
		if x.next < 0 { // the client may be probing its server
			x.client.expectsOrder = resume.OrderingOf(m) == resume.Ordered
		}
		w.remove(x)
		response := &pb.WatchResponse{
			Header: m.Header, WatchId: x.id, Canceled: true,
			CancelReason: m.CancelReason, CompactRevision: m.CompactRevision,
		}
		if x.announced {
			x.client.put(response)
		} else {
			x.reject(response)
		}
	}
	w.requestProgress(c.stream.group) // the remaining watchers may be synced
}

// handleCanceled processes the cancellation of c by a member. After a
// compaction, watchers that only need later revisions continue on another
// cursor.
func (w *Watches) handleCanceled(c *cursor, m *pb.WatchResponse) {
	for x := range w.release(c) {
		if m.CompactRevision > 0 && x.next >= m.CompactRevision {
			w.join(x)
			continue
		}
		w.remove(x)
		x.client.put(&pb.WatchResponse{
			Header: m.Header, WatchId: x.id, Canceled: true,
			CancelReason: m.CancelReason, CompactRevision: m.CompactRevision,
		})
	}
	w.requestProgress(c.stream.group)
}

// handleEvents sends the events of a cursor to its watchers.
func (w *Watches) handleEvents(c *cursor, m *pb.WatchResponse) {
	events := m.Events
	for len(events) > 0 && events[0].Kv.ModRevision < c.next {
		events = events[1:]
	}
	if len(events) == 0 {
		return
	}
	w.options.Namespace.Events(events)
	first, last := events[0].Kv.ModRevision, events[len(events)-1].Kv.ModRevision
	body := encode(events)
	sent := 0
	var woken []*clientStream // after the loop, so that each sends the events of all its watchers together
	for x := range c.watchers {
		if x.next > last {
			continue
		}
		rest, part := events, body
		if x.next > first {
			at, _ := slices.BinarySearchFunc(events, x.next, func(e *mvccpb.Event, next int64) int {
				return int(min(1, max(-1, e.Kv.ModRevision-next)))
			})
			rest = events[at:]
			part = encode(rest)
		}
		x.next = last + 1
		if w.sendEvents(x, m.Header, part) {
			woken = append(woken, x.client)
		}
		sent += len(rest)
	}
	for _, s := range woken {
		wake.Up(s.out.wake)
	}
	c.next = last + 1
	w.metrics.spared.Add(uint64(max(0, sent-len(events))))
	w.joinMain(c)
}

// advance records that c has received all events up to the revision of a
// header.
func (w *Watches) advance(c *cursor, header *pb.ResponseHeader) {
	c.next = max(c.next, header.Revision+1)
}

// notifyProgress sends a progress notification to the watchers that requested
// them, unless their client does not read (MG3).
func (w *Watches) notifyProgress(c *cursor, header *pb.ResponseHeader) {
	for x := range c.watchers {
		if x.progressNotify && x.announced && x.next <= header.Revision+1 && !x.client.out.full(w.options.QueueBytesMax) {
			x.client.put(&pb.WatchResponse{Header: header, WatchId: x.id})
		}
	}
}
