package model

import (
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// A Watcher checks the responses for one watch request. It ignores the events of keys that the ledger does not hold.
type Watcher struct {
	// Immutable.
	ledger  *Ledger
	client  Client
	request *pb.WatchCreateRequest
	render  func([]*mvccpb.Event) []*mvccpb.Event

	// Guarded by the ledger's mutex.
	next      int64           // the first revision that was not delivered; 0 until it is known
	fragments []*mvccpb.Event // of an incomplete response
	unchecked []delivery
}

// A delivery is a response, which claims to have all events of some revisions.
type delivery struct {
	first, last  int64
	events       []*mvccpb.Event
	compactedMax int64
}

// Watch returns a watcher. If render is not nil, it reduces the events of one revision to what the protocol shows of them.
func (l *Ledger) Watch(c Client, q *pb.WatchCreateRequest, render func([]*mvccpb.Event) []*mvccpb.Event) *Watcher {
	return &Watcher{ledger: l, client: c, request: q, render: render, next: q.StartRevision}
}

func (w *Watcher) String() string {
	return fmt.Sprintf("the watch {%v} of %s (%s)", w.request, w.client.Name, w.client.Protocol)
}

// Receive records a response. A closed ledger still checks that it skips none of the recorded events.
func (w *Watcher) Receive(r *pb.WatchResponse) {
	l := w.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	permitted := w.client.Access.reads(w.request.Key, w.request.RangeEnd)
	switch {
	case RefusalIn(r.CancelReason) == fault.PermissionRefused:
		if permitted && !l.closed {
			l.failf(ErrAccess, "%v was refused", w)
		}
		l.count("Watch", w.client.Protocol, 1)
	case r.CompactRevision != 0:
		if bound := l.compactedBound(); !l.closed && (r.CompactRevision > bound || r.CompactRevision < w.next) {
			l.failf(ErrEvents, "%v was canceled at revision %d for a compaction at %d; none has exceeded %d", w, w.next, r.CompactRevision, bound)
		}
	case r.Canceled:
	case !permitted:
		l.failf(ErrAccess, "%v got {%v}", w, r)
	case r.Created:
		if w.next == 0 {
			w.next = r.Header.GetRevision() + 1
		}
		l.count("Watch", w.client.Protocol, 1)
	case r.Fragment && !w.request.Fragment:
		l.failf(ErrEvents, "%v got a fragment", w)
	case r.Fragment:
		w.fragments = append(w.fragments, r.Events...)
	default:
		w.deliver(append(w.fragments, r.Events...), r.Header.GetRevision())
		w.fragments = nil
	}
}

// deliver records whole revisions, or a progress notification if there are no events.
func (w *Watcher) deliver(events []*mvccpb.Event, headerRevision int64) {
	l, last := w.ledger, headerRevision
	if len(events) > 0 {
		if last = events[len(events)-1].Kv.ModRevision; last > headerRevision {
			l.failf(ErrEvents, "%v got revision %d with a header of revision %d", w, last, headerRevision)
		}
	}
	if len(w.unchecked) == 0 {
		l.watchers = append(l.watchers, w)
	}
	w.unchecked = append(w.unchecked, delivery{w.next, last, l.own(events), l.compactedBound()})
	w.next = max(w.next, last+1)
	if !l.closed {
		l.floor = max(l.floor, last)
	}
}

// check checks the responses that the recorded revisions allow, and reports whether none is left.
func (w *Watcher) check() (done bool) {
	l := w.ledger
	for ; len(w.unchecked) > 0; w.unchecked = w.unchecked[1:] {
		d := w.unchecked[0]
		if d.last > l.recorded && !l.closed {
			return false
		} else if d.last > l.recorded {
			d.events = slices.DeleteFunc(d.events, func(e *mvccpb.Event) bool { return e.Kv.ModRevision > l.recorded })
		}
		want := w.expected(d.first, d.last)
		for i, e := range want[:min(len(want), len(d.events))] {
			if d.events[i].PrevKv == nil && e.Kv.ModRevision <= d.compactedMax {
				e.PrevKv = nil // the previous revision may be compacted
			}
		}
		if !equalEvents(d.events, want) {
			l.failf(ErrEvents, "for the revisions %d to %d, %v\n\tgot %v,\n\tbut the model has %v", d.first, d.last, w, d.events, want)
		}
		l.count("Event", w.client.Protocol, len(want))
	}
	return true
}

// expected returns new events for a range of revisions.
func (w *Watcher) expected(first, last int64) (all []*mvccpb.Event) {
	q, s := w.request, w.ledger.store
	for _, c := range s.since(first) {
		if c.revision > last {
			break
		}
		var events []*mvccpb.Event
		for _, e := range c.events {
			filter := pb.WatchCreateRequest_NOPUT
			if e.Type == mvccpb.Event_DELETE {
				filter = pb.WatchCreateRequest_NODELETE
			}
			if !inRange(e.Kv.Key, q.Key, q.RangeEnd) || slices.Contains(q.Filters, filter) {
				continue
			}
			e = &mvccpb.Event{Type: e.Type, Kv: e.Kv}
			if q.PrevKv {
				e.PrevKv = s.at(c.revision - 1)[string(e.Kv.Key)]
			}
			events = append(events, e)
		}
		if w.render != nil && len(events) > 0 {
			events = w.render(events)
		}
		all = append(all, events...)
	}
	return all
}
