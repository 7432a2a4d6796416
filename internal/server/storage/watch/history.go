package watch

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/simhook"
)

// history reads past events for the unsynced cursors of a stream.
type history struct {
	unsynced []*cursor
	wasRead  bool // a piece was read since the queue was last taken

	// The current piece.
	group  []*cursor // the cursors for which the piece is read
	keys   map[string]*subscription
	ranges []*subscription
	runs   []run
	large  bool // it is a single large revision, and has no deliveries

	took time.Duration  // time taken to read the last piece from the table; reset by a pause
	head state.Revision // the hub's head at the last pause
}

// readHistory reads a piece of history for as many unsynced cursors as can
// share it, and makes it ready to be sent.
func (s *Stream) readHistory(ctx context.Context) error {
	r := &s.history
	if len(r.unsynced) == 0 {
		r.took = 0
		return nil
	}
	view := s.hub.options.View()
	s.cancelCompacted(view.Compacted)
	if len(r.unsynced) == 0 {
		return nil
	}

	// Cursors whose events are still in memory do not wait for the others,
	// whose history may take long to read.
	upto, all := s.readRecent()
	if upto == 0 {
		if err := s.pause(ctx); err != nil {
			return err
		}
		simhook.WatchRecent.Reach()
		began := time.Now()
		var err error
		upto, all, err = s.readTable(view)
		r.took = time.Since(began)
		if err != nil {
			s.out.discard()
			// A newer view knows what is compacted, or belongs to a table that
			// has replaced this one.
			if s.hub.options.View() != view || errors.Is(err, fault.Compacted) {
				return nil
			}
			return err
		}
	}
	if !all {
		simhook.WatchPiece.Reach()
	}
	s.advance(upto, all)
	return nil
}

// pauseMax bounds a pause, so that large events, which take long to read, are
// not delayed much.
const pauseMax = 8 * time.Millisecond

// pause leaves the processor to writers, in proportion to the time it took to
// read the last piece from the table. Otherwise a watcher that is a million
// events behind would occupy one. Without writes there is no pause.
func (s *Stream) pause(ctx context.Context) error {
	r := &s.history
	pause := min(pauseMax, time.Duration(s.hub.options.PauseFactor*float64(r.took)))
	head := s.hub.Head()
	written := head != r.head
	r.head, r.took = head, 0
	if pause <= 0 || !written {
		return nil
	}
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// cancelCompacted cancels the cursors whose next event is compacted.
func (s *Stream) cancelCompacted(at state.Revision) {
	for _, c := range s.history.unsynced {
		if !c.canceled && c.from < at && s.cancel(c) {
			s.out.addReply(&reply{message: Message{ID: c.id, Canceled: true, Compacted: at}})
		}
	}
	s.keepUnsynced(func(c *cursor) bool { return !c.canceled && c.from >= at })
}

// keepUnsynced removes cursors from the list of unsynced ones.
func (s *Stream) keepUnsynced(keep func(*cursor) bool) {
	all := s.history.unsynced
	kept := all[:0]
	for _, c := range all {
		if keep(c) {
			kept = append(kept, c)
		}
	}
	clear(all[len(kept):])
	s.history.unsynced = kept
	s.hub.metrics.slow.Add(int64(len(kept) - len(all)))
}

// cancel ends a cursor and keeps its ID in use. It returns false if the client
// has canceled it already; the reply to that is in the queue.
func (s *Stream) cancel(c *cursor) bool {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.cursors[c.id] != c {
		// Progress must not be reported before that reply.
		s.mu.progress = s.mu.progress || s.progress.requested
		s.progress.requested = false
		return false
	}
	s.detach(c)
	s.mu.cursors[c.id] = nil
	c.canceled = true
	return true
}

// setGroup selects the cursors for which the next piece is read, and returns
// the first revision that one of them needs.
func (r *history) setGroup(member func(*cursor) bool) (from state.Revision) {
	if r.keys == nil {
		r.keys = map[string]*subscription{}
	}
	clear(r.keys)
	r.group, r.ranges = r.group[:0], r.ranges[:0]
	from = math.MaxInt64
	for _, c := range r.unsynced {
		if !member(c) {
			continue
		}
		r.group = append(r.group, c)
		from = min(from, c.from)
		if c.sub.end == "" {
			r.keys[c.sub.key] = c.sub
		} else if !c.sub.reading {
			c.sub.reading = true
			r.ranges = append(r.ranges, c.sub)
		}
	}
	for _, sub := range r.ranges {
		sub.reading = false
	}
	return from
}

// deliver adds an event for the subscriptions of the group that contain it.
func (r *history) deliver(a *assembler, e *state.Event) {
	if sub := r.keys[string(e.Key)]; sub != nil {
		a.add(sub, e)
	}
	for _, sub := range r.ranges {
		if string(e.Key) >= sub.key && (sub.end == "\x00" || string(e.Key) < sub.end) {
			a.add(sub, e)
		}
	}
}

// readRecent reads a piece from memory for the cursors that need nothing older.
// It returns the revision up to which it has read, 0 if there is no such cursor,
// and whether that is everything up to the stream's head: newer events may be in
// the queue.
func (s *Stream) readRecent() (upto state.Revision, all bool) {
	h, r := s.hub, &s.history
	h.mu.Lock()
	oldest := h.mu.recent.from
	h.mu.Unlock()
	from := r.setGroup(func(c *cursor) bool { return c.from >= oldest })
	if len(r.group) == 0 {
		return 0, false
	}
	h.mu.Lock()
	held := from >= h.mu.recent.from // events may have been dropped since
	if held {
		r.runs, all = h.mu.recent.since(r.runs[:0], from, s.head, h.limits.pieceBytes)
	}
	h.mu.Unlock()
	if !held {
		return 0, false
	}
	if upto = s.head; !all {
		upto = r.runs[len(r.runs)-1].revision
	}
	for _, run := range r.runs {
		for i := range run.events {
			r.deliver(&s.out, &run.events[i])
		}
	}
	r.runs = reuse(r.runs)
	return max(upto, from-1), all
}

// readTable reads a piece from a view for all unsynced cursors.
func (s *Stream) readTable(view *state.View) (upto state.Revision, all bool, err error) {
	r := &s.history
	from := r.setGroup(func(*cursor) bool { return true })
	upto = s.head
	if upto-from >= s.hub.limits.pieceRevisions {
		upto = from + s.hub.limits.pieceRevisions - 1
	}
	var bytes, bytesBefore int64 // bytesBefore excludes the events of revision last
	last := from
	for e, err := range view.History(r.hull(), from, upto) {
		if err != nil {
			return 0, false, err
		}
		if bytes >= s.hub.limits.pieceBytes && e.Revision != last {
			return last, false, nil
		}
		if e.Revision != last {
			last, bytesBefore = e.Revision, bytes
		}
		if bytes += eventBytes(&e); s.out.isLarge(bytes - bytesBefore) {
			if bytesBefore > 0 {
				s.out.dropFrom(last)
				return last - 1, false, nil // the next piece begins with it
			}
			s.out.discard()
			r.large = true
			return last, last >= s.head, nil
		}
		r.deliver(&s.out, &e)
	}
	return max(upto, from-1), upto >= s.head, nil
}

// hull returns the smallest span that contains all subscriptions of the group.
func (r *history) hull() state.Span {
	var low, high string
	first, open := true, false
	extend := func(key, end string) {
		if first || key < low {
			low = key
		}
		if first || end > high {
			high = end
		}
		first = false
	}
	for key := range r.keys {
		extend(key, key+"\x00")
	}
	for _, sub := range r.ranges {
		extend(sub.key, sub.end)
		open = open || sub.end == "\x00"
	}
	if open {
		high = "\x00"
	}
	return state.Span{Key: []byte(low), End: []byte(high)}
}

// advance makes the piece ready to be sent and moves the group past it. With
// all events up to the head of the queue, the group is synced.
func (s *Stream) advance(upto state.Revision, all bool) {
	r := &s.history
	for _, c := range r.group {
		if c.from <= upto {
			if r.large {
				s.out.addLarge(c, upto)
			} else {
				s.out.addPart(c, upto)
			}
			c.from = upto + 1
		}
		c.unsynced = !all
	}
	r.large = false
	s.out.unlink()
	if r.group = reuse(r.group); len(r.keys) > 64 {
		r.keys = nil
	}
	s.keepUnsynced(func(c *cursor) bool { return c.unsynced })
}
