//go:build process

package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/server/storage/watch"
)

// change is a change of a key in the model.
type change struct {
	kv   *mvccpb.KeyValue // version 0: a deletion
	prev *mvccpb.KeyValue // before the change
}

// watchClient is a client with several watches. It moves between members, and its
// watches must continue where they stopped.
type watchClient struct {
	w                 *world
	id                int
	login             login
	member            *member
	process           int // of member
	stream            *watch.Stream
	watchers          []*watcher
	unanswered        []*watcher // created or canceled without a response yet, in order
	progressRequested bool       // and not reported yet
	ended             []int64    // watches of the stream that have lost their rights
	stopped           bool
}

// watcher is one watch.
type watcher struct {
	request watch.Request
	id      int64          // in the stream; -1: not created yet
	floor   state.Revision // the first revision to receive; 0: the next one
	next    int            // index in the model's changes: earlier ones were received or do not match

	refusal *fault.Fault   // by which the member has to refuse or end it; nil: it goes on
	last    state.Revision // when it has to end: no later event may be received
}

// canceledContext makes calls return instead of block.
var canceledContext = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

func newWatchClient(w *world, id int) *watchClient {
	l := &watchClient{w: w, id: id, login: w.randomLogin()}
	for range 1 + w.watching.IntN(3) {
		l.watchers = append(l.watchers, l.newWatch())
	}
	return l
}

func (l *watchClient) newWatch() *watcher {
	r := l.w.watching
	q := watch.Request{NoPut: r.IntN(6) == 0, NoDelete: r.IntN(6) == 0, Previous: r.IntN(2) == 0, Fragment: r.IntN(6) == 0}
	q.Span.Key = fmt.Appendf(nil, "k%02d", r.IntN(l.w.keys))
	switch r.IntN(3) {
	case 0:
		q.Span.Key, q.Span.End = []byte("k"), []byte("l")
	case 1:
		q.Span.End = []byte{0}
	}
	c := &watcher{request: q}
	if r.IntN(2) == 0 { // an earlier or a later revision
		c.floor = max(1, state.Revision(l.w.oracle.model.revision+20-r.Int64N(60)))
	}
	return c
}

// run calls act after random pauses.
func (l *watchClient) run() {
	r := l.w.watching
	pause := time.Duration(r.Int64N(int64(300 * time.Millisecond)))
	if r.IntN(30) == 0 {
		pause *= 50 // it reads slowly
	}
	l.w.after(pause, func() {
		if l.stopped {
			return
		}
		l.act()
		l.run()
	})
}

func (l *watchClient) act() {
	r := l.w.watching
	if l.member == nil || l.member.run != l.process || r.IntN(100) == 0 || l.lacksRights() && r.IntN(10) == 0 {
		l.move()
		return
	}
	if l.member.paused {
		return
	}
	switch r.IntN(20) {
	case 0:
		l.stream.Progress()
		l.progressRequested = true
	case 1: // it replaces a watch
		i := r.IntN(len(l.watchers))
		if c := l.watchers[i]; c.id >= 0 {
			l.request(l.stream.Cancel(canceledContext, c.id))
			l.watchers[i] = l.newWatch()
			l.begin(l.watchers[i])
		}
	}
	l.drain()
}

// move continues on another member if that is up.
func (l *watchClient) move() {
	l.close()
	present := l.w.serving()
	m := present[l.w.watching.IntN(len(present))]
	if !m.up || m.paused || !m.serves() {
		return
	}
	m.observeServed(uint64(m.state.View().Index))
	l.member, l.process, l.stream = m, m.run, m.hub.Open()
	l.login.renew(m)
	l.stream.Permit(func(s state.Span) error { return m.state.View().Access(m.identify(l.login)).Read(s.Key, s.End) })
	for _, c := range l.watchers {
		l.begin(c)
	}
}

func (l *watchClient) close() {
	if l.stream != nil {
		l.stream.Close()
	}
	l.member, l.stream, l.unanswered, l.progressRequested, l.ended = nil, nil, nil, false, nil
}

// lacksRights reports whether a watch was refused or has ended with its right.
func (l *watchClient) lacksRights() bool {
	return slices.ContainsFunc(l.watchers, func(c *watcher) bool { return c.refusal != nil })
}

// refusalOf returns why the client may not watch the keys of a watcher now.
func (l *watchClient) refusalOf(c *watcher) *fault.Fault {
	m := l.member
	v, read := m.state.View(), newRange(c.request.Span.Key, c.request.Span.End)
	return l.w.oracle.accountsAt(v.Index).refuse(v.Format, m.identify(l.login), read, nil)
}

// observeRights is called after a member has changed its view. It determines the watches
// that have lost their rights.
func (w *world) observeRights(m *member, before *state.View) {
	if before.SameUsers(m.state.View()) {
		return
	}
	for _, l := range w.watchClients {
		if l.member != m || l.process != m.run {
			continue
		}
		for _, c := range l.watchers {
			if c.refusal != nil {
				continue
			}
			if c.refusal = l.refusalOf(c); c.id >= 0 {
				c.last = before.Revision
			} else {
				c.last = 0
			}
		}
	}
}

func (l *watchClient) begin(c *watcher) {
	c.id = watch.NoID
	c.refusal = l.refusalOf(c)
	c.request.From = c.floor
	if c.floor > 0 {
		l.w.mark("watch from a revision")
		if c.floor > l.member.state.View().Revision+1 {
			l.w.mark("watch from a future revision")
		}
	}
	l.unanswered = append(l.unanswered, c)
	l.request(l.stream.Watch(canceledContext, c.request))
}

func (l *watchClient) request(err error) {
	if err != nil && !errors.Is(err, context.Canceled) {
		l.w.fail("watch client %d: %v", l.id, err)
	}
}

// due returns the next change that the watcher has to receive, if there is one.
func (c *watcher) due(m *model) (change, bool) {
	for ; c.next < len(m.changes); c.next++ {
		x := m.changes[c.next]
		if x.kv.ModRevision < int64(c.floor) {
			continue
		}
		deleted := x.kv.Version == 0
		key, end := string(c.request.Span.Key), string(c.request.Span.End)
		if name := string(x.kv.Key); end == "" && name != key || end != "" && (name < key || end != "\x00" && name >= end) {
			continue
		}
		if deleted && c.request.NoDelete || !deleted && c.request.NoPut {
			continue
		}
		return x, true
	}
	return change{}, false
}

// drain receives and checks all messages that are ready.
func (l *watchClient) drain() {
	for {
		m, err := l.stream.Next(canceledContext)
		if errors.Is(err, context.Canceled) {
			break
		}
		if err != nil {
			l.member.readFailed("watch", err)
			l.close()
			return
		}
		if w := l.w; w.distort == nil || w.distort(&m) {
			l.receive(m)
		}
	}
	for i, c := range l.watchers {
		if c.refusal != nil && c.id >= 0 {
			l.w.fail("watch client %d still watches %q at %v: %v", l.id, c.request.Span, l.member, c.refusal)
		}
		l.w.note("watched", uint64(l.id)<<8|uint64(i), uint64(c.next), uint64(c.floor))
	}
}

func (l *watchClient) receive(m watch.Message) {
	w := l.w
	if m.Revision > l.member.state.View().Revision {
		w.fail("watch client %d received revision %d from %v, which is at %d", l.id, m.Revision, l.member, l.member.state.View().Revision)
	}
	if m.Created && m.Canceled {
		if len(l.unanswered) == 0 || l.unanswered[0].refusal == nil || m.Reason != l.unanswered[0].refusal.Text {
			w.fail("watch client %d received %+v", l.id, m)
		}
		w.mark("watch refused")
		l.unanswered = l.unanswered[1:]
		return
	}
	if slices.Contains(l.ended, m.ID) {
		w.fail("watch client %d received %+v after its right had ended", l.id, m)
	}
	if m.ID == watch.NoID {
		if m.Created || m.Canceled || !l.progressRequested {
			w.fail("watch client %d received %+v", l.id, m)
		}
		l.progressRequested = false
		w.mark("watch progress reported")
		for _, c := range l.watchers {
			if c.id >= 0 {
				l.checkProgress(c, m.Revision)
			}
		}
		return
	}
	if m.Created {
		if m.Canceled || len(l.unanswered) == 0 {
			w.fail("watch client %d received %+v", l.id, m)
		}
		c := l.unanswered[0]
		l.unanswered = l.unanswered[1:]
		if c.id = m.ID; c.floor == 0 {
			c.floor = m.Revision + 1
		}
		return
	}
	i := slices.IndexFunc(l.watchers, func(c *watcher) bool { return c.id == m.ID })
	if i < 0 {
		return // it was canceled
	}
	c := l.watchers[i]
	switch {
	case m.Canceled && m.Compacted > 0:
		if m.Compacted <= c.floor || int64(m.Compacted) > w.oracle.model.compacted {
			w.fail("watch client %d wants revision %d, and was canceled with compacted revision %d; compacted is %d", l.id, c.floor, m.Compacted, w.oracle.model.compacted)
		}
		w.mark("watch of a compacted revision")
		c.floor = m.Compacted
		l.begin(c)
	case m.Canceled:
		if c.refusal == nil || m.Reason != c.refusal.Text {
			w.fail("watch client %d received %+v, expected %v", l.id, m, c.refusal)
		}
		w.mark("watch ended with its right")
		c.id = watch.NoID
		l.ended = append(l.ended, m.ID)
	case len(m.Events) == 0:
		l.checkProgress(c, m.Revision)
	default:
		l.checkEvents(c, m)
	}
}

// checkEvents checks that events are the next ones, and that their last revision
// is complete.
func (l *watchClient) checkEvents(c *watcher, m watch.Message) {
	w := l.w
	for _, e := range m.Events {
		if c.refusal != nil && e.Revision > c.last {
			w.fail("watch client %d at %v received revision %d after its right had ended: %v", l.id, l.member, e.Revision, c.refusal)
		}
		want, there := c.due(w.oracle.model)
		pair := state.Decode(state.Answer{Pairs: [][]byte{e.Pair}}).Kvs[0]
		same := there && bytes.Equal(pair.Key, want.kv.Key) && bytes.Equal(pair.Value, want.kv.Value) &&
			pair.ModRevision == want.kv.ModRevision && pair.CreateRevision == want.kv.CreateRevision && pair.Version == want.kv.Version && pair.Lease == want.kv.Lease &&
			int64(e.Revision) == want.kv.ModRevision && e.Deleted == (want.kv.Version == 0)
		if !same {
			w.fail("watch client %d at %v received %v deleted %v, expected %v", l.id, l.member, pair, e.Deleted, want.kv)
		}
		l.checkPrevious(c, e, want)
		c.next++
		c.floor = max(c.floor, e.Revision) // a revision may be sent in fragments
		w.watchedEvents++
	}
	last := m.Events[len(m.Events)-1].Revision
	if want, there := c.due(w.oracle.model); there && want.kv.ModRevision == int64(last) {
		if !m.Fragment {
			w.fail("watch client %d received revision %d in part", l.id, last)
		}
		return
	}
	c.floor = max(c.floor, last+1)
}

// checkPrevious checks the previous pair of an event, which may be missing if it
// was compacted.
func (l *watchClient) checkPrevious(c *watcher, e watch.Event, want change) {
	if !c.request.Previous {
		if e.Previous != nil {
			l.w.fail("watch client %d received a previous pair without a request", l.id)
		}
		return
	}
	if e.Previous == nil {
		if want.prev != nil && int64(e.Revision) > l.w.oracle.model.compacted {
			l.w.fail("watch client %d received no previous pair of %v", l.id, want.kv)
		}
		return
	}
	pair := state.Decode(state.Answer{Pairs: [][]byte{e.Previous}}).Kvs[0]
	if want.prev == nil || pair.ModRevision != want.prev.ModRevision || !bytes.Equal(pair.Value, want.prev.Value) || pair.Version != want.prev.Version {
		l.w.fail("watch client %d received for %v the previous pair %v, expected %v", l.id, want.kv, pair, want.prev)
	}
}

// checkProgress checks that everything up to a revision was received.
func (l *watchClient) checkProgress(c *watcher, at state.Revision) {
	if want, there := c.due(l.w.oracle.model); there && want.kv.ModRevision <= int64(at) {
		l.w.fail("watch client %d received progress at revision %d, but not %v", l.id, at, want.kv)
	}
}

// finish receives the remaining events and checks that none is missing.
func (l *watchClient) finish() {
	l.stopped = true
	// A removed member that cannot notice its removal still runs, but receives no events.
	for l.member == nil || l.member.run != l.process || l.w.oracle.removed(l.member.id) {
		l.move()
	}
	for range 3 { // a watch may be canceled because of a compaction and start again
		l.drain()
	}
	for _, c := range l.watchers {
		if want, there := c.due(l.w.oracle.model); there && c.id >= 0 {
			l.w.fail("watch client %d at %v never received %v", l.id, l.member, want.kv)
		}
	}
	l.close()
}

// The messages to the watch clients are falsified.
func TestWatchClient_NoticesErrors(t *testing.T) {
	const seed = 4 // its run has all these messages
	events := func(m *watch.Message) bool { return len(m.Events) > 0 }
	for name, distort := range map[string]func(m *watch.Message) bool{
		"nothing":            func(*watch.Message) bool { return true },
		"a lost message":     func(m *watch.Message) bool { return !events(m) },
		"a lost event":       func(m *watch.Message) bool { m.Events = m.Events[:max(0, len(m.Events)-1)]; return true },
		"a duplicated event": func(m *watch.Message) bool { m.Events = append(m.Events, m.Events...); return true },
		"another order":      func(m *watch.Message) bool { slices.Reverse(m.Events); return true },
		"a progress that is too high": func(m *watch.Message) bool {
			if m.Progress() {
				m.Revision++
			}
			return true
		},
		"a compacted revision that is too high": func(m *watch.Message) bool {
			if m.Compacted > 0 {
				m.Compacted += 1000
			}
			return true
		},
		"another pair": func(m *watch.Message) bool {
			for i := range m.Events {
				e := *m.Events[i].Event
				e.Pair = state.Event{}.Pair
				m.Events[i].Event = &e
			}
			return true
		},
		"another previous pair": func(m *watch.Message) bool {
			for i := range m.Events {
				if m.Events[i].Previous != nil {
					m.Events[i].Previous = m.Events[i].Pair
				}
			}
			return true
		},
	} {
		r := simulateWith(t, seed, func(w *world) { w.distort = distort })
		if noticed := r.failure != ""; noticed != (name != "nothing") {
			t.Errorf("%s: noticed: %v %s", name, noticed, r.failure)
		}
	}
}
