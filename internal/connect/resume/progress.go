package resume

import (
	"maps"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// Ordering is how a server responds to progress requests.
//
// A watcher without events can only advance its position by progress notifications. But etcd before 3.4.31 and 3.5.13
// sends them ahead of queued events, which a watcher would skip if it resumed there. The RPC Status cannot tell which
// server a stream has reached: a balancer may send the two calls to different ones, and etcd's proxy reports the
// version of a member. So the stream identifies its server itself, before its first progress request.
//
// It sends a probe: the creation of a watcher with an empty range and a negative start revision, which every server
// rejects at once. All releases of kvorum reject the revision, and so do those of etcd that check it, which are all
// newer than the two above. Earlier ones reject the range or the user. etcd's proxy omits the store's revision or
// the reason.
type Ordering int

const (
	Unknown   Ordering = iota // no probe has had a response on this connection
	Ordered                   // a notification follows all events up to its revision
	Unordered                 // a notification may precede such events
	Ignored                   // the server sends no notifications, and may log the requests or crash
)

// OrderingOf returns the ordering of a server, given its rejection of a probe.
func OrderingOf(rejection *pb.WatchResponse) Ordering {
	switch {
	case rejection.Header.GetRevision() == 0, rejection.CancelReason == "":
		return Ignored
	case strings.HasSuffix(rejection.CancelReason, rpctypes.ErrCompacted.Error()):
		return Ordered
	}
	return Unordered
}

// unansweredMax limits the count of progress requests, because servers drop those that they cannot respond to.
const unansweredMax = 4

// progress is the state of the progress requests of one connection.
type progress struct {
	ordering   Ordering
	due        bool // a request is waiting for the ordering to be known
	unanswered int  // requests since the last notification
	outdated   int  // how many of the next notifications may be responses to requests that no longer count
}

// requestProgress sends a progress request, if the server's response is of use.
func (ws *watchers) requestProgress() {
	p := &ws.progress
	p.due = p.ordering == Unknown
	switch {
	case p.due:
		ws.probe()
	case p.ordering == Ordered, p.ordering == Unordered && ws.wantsProgress:
		p.unanswered = min(p.unanswered+1, unansweredMax)
		ws.send(Progress())
	}
}

// discardProgress ignores the responses to earlier progress requests. They may be older than the caller's new request,
// and etcd can send one after the confirmation of a watcher that it does not cover.
func (ws *watchers) discardProgress() { ws.progress.outdated = ws.progress.unanswered }

// probe sends a probe, unless a creation is pending, since rejections can only be matched to requests by their order.
func (ws *watchers) probe() {
	if len(ws.creating) > 0 || len(ws.running) == 0 {
		return
	}
	// With the key of a watcher, the probe is more likely to be permitted. As the end of a range, \x00 means no end.
	first := ws.running[slices.Min(slices.Collect(maps.Keys(ws.running)))]
	key := []byte(max(string(first.request.Key), "\x01"))
	ws.create(&watcher{id: ws.newID(), isProbe: true, next: -1, request: &pb.WatchCreateRequest{Key: key, RangeEnd: key}})
}

// probed records the response to a probe.
func (ws *watchers) probed(r *pb.WatchResponse) {
	if !r.Canceled {
		ws.send(Cancel(r.WatchId))
	}
	ws.progress.ordering = OrderingOf(r)
}

// notified is translate for a progress notification of the whole stream.
func (ws *watchers) notified(r *pb.WatchResponse) (deliver bool) {
	if ws.heartbeats.offered && slices.ContainsFunc(ws.creating, func(w *watcher) bool { return w.confirmed }) {
		return false // the server has sent it on its own, and it does not cover the watchers that are still to be resumed
	}
	p := &ws.progress
	p.unanswered = 0
	if p.outdated > 0 {
		p.outdated--
		ws.requestProgress()
		return false
	}
	ws.wantsProgress = false
	if p.ordering == Ordered {
		for _, w := range ws.running {
			w.next = max(w.next, r.Header.GetRevision()+1)
		}
	}
	return !ws.hidesProgress
}
