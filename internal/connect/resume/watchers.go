package resume

import (
	"maps"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"
)

// noID is the watch ID of a response that concerns the whole stream.
const noID = -1

// ErrTokenExpired ends a stream whose watchers cannot resume, because the token that they share is no longer valid.
var ErrTokenExpired = rpctypes.ErrGRPCInvalidAuthToken

// Create returns the request that creates a watcher.
func Create(r *pb.WatchCreateRequest) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}
}

// Cancel returns the request that cancels a watcher.
func Cancel(id int64) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}}
}

// Progress returns the request for a progress notification.
func Progress() *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}
}

type watcher struct {
	id        int64 // the ID that the caller knows
	memberID  int64 // the ID that the last member has assigned
	request   *pb.WatchCreateRequest
	next      int64 // the first revision that was not received; 0 until it is known
	confirmed bool  // the caller has received the confirmation
	overlaps  bool  // the member was asked for the revision before next too: see create
	isProbe   bool  // see Ordering
}

// requestedID is the ID that a member is asked to assign. Zero would leave the choice to the member.
func (w *watcher) requestedID() int64 { return w.id + 1 }

// watchers records the requests and responses of a stream, from which it can restore the stream on a new connection.
type watchers struct {
	all           map[int64]*watcher // by watcher.id; without canceled ones
	nextID        int64
	logsIn        bool // see Options.LogsIn
	transparent   bool // see Options.Transparent
	wantsProgress bool // a progress request of the caller has no response yet
	hidesProgress bool // the caller has its response, so further ones result from the stream's own requests

	// keepsDeletions says that the last server that was probed is Ordered. All those deliver the deletions of the compacted
	// revision.
	keepsDeletions bool

	session
}

// session is the state of one connection. It is zero between connections.
type session struct {
	connected  bool
	accepted   bool               // the member has confirmed a watcher
	queue      []*pb.WatchRequest // not sent yet
	creating   []*watcher         // not confirmed by the member, in the order of the requests
	running    map[int64]*watcher // by watcher.memberID
	progress   progress
	heartbeats heartbeats
}

func (ws *watchers) newID() int64 {
	ws.nextID++
	return ws.nextID - 1
}

// restart queues the requests that a new connection begins with.
func (ws *watchers) restart() {
	ws.session = session{connected: true, running: map[int64]*watcher{}}
	for _, id := range slices.Sorted(maps.Keys(ws.all)) {
		ws.create(ws.all[id])
	}
	if ws.wantsProgress {
		ws.requestProgress()
	}
}

func (ws *watchers) send(r *pb.WatchRequest) {
	if ws.connected {
		ws.queue = append(ws.queue, r)
	}
}

func (ws *watchers) create(w *watcher) {
	r := proto.CloneOf(w.request)
	r.StartRevision, r.WatchId = w.next, w.requestedID()
	r.ProgressNotify = r.ProgressNotify || ws.transparent // kvorum then also reports the position after a compaction
	// Older releases of etcd accept a watcher that begins at the compacted revision, but omit the deletions of that
	// revision. A watcher that resumes one revision earlier gets an error instead.
	if w.overlaps = w.confirmed && w.next > 1 && !ws.keepsDeletions; w.overlaps {
		r.StartRevision--
	}
	ws.creating = append(ws.creating, w)
	ws.send(Create(r))
}

func (ws *watchers) add(r *pb.WatchCreateRequest) (id int64) {
	w := &watcher{id: ws.newID(), request: r, next: r.StartRevision}
	ws.all[w.id] = w
	if w.next != 0 {
		ws.discardProgress()
	}
	ws.create(w)
	return w.id
}

// request records a request of the caller.
func (ws *watchers) request(r *pb.WatchRequest) {
	switch union := r.RequestUnion.(type) {
	case *pb.WatchRequest_CreateRequest:
		ws.add(union.CreateRequest)
	case *pb.WatchRequest_CancelRequest:
		w := ws.all[union.CancelRequest.WatchId]
		delete(ws.all, union.CancelRequest.WatchId)
		if w != nil && ws.running[w.memberID] == w {
			ws.send(Cancel(w.memberID))
		}
	case *pb.WatchRequest_ProgressRequest:
		if !ws.wantsProgress {
			ws.discardProgress()
		}
		ws.wantsProgress, ws.hidesProgress = true, false
		ws.requestProgress()
	}
}

// translate records a member's response, changes it into the caller's, and reports whether the caller receives it.
func (ws *watchers) translate(r *pb.WatchResponse) (deliver bool, _ error) {
	if ws.takeExtension(r) {
		return false, nil
	}
	if r.Created && len(ws.creating) > 0 {
		deliver, err := ws.created(r)
		if ws.progress.due {
			ws.requestProgress()
		}
		return deliver, err
	}
	if r.WatchId == noID && !r.Canceled {
		return ws.notified(r), nil
	}
	w := ws.running[r.WatchId]
	switch {
	case w == nil:
		return r.WatchId == noID, nil
	case r.Canceled && loginError(r) != nil: // after a change of authentication
		return false, loginError(r)
	case r.Canceled:
		delete(ws.running, w.memberID)
		delete(ws.all, w.id)
	case len(r.Events) > 0:
		if w.overlaps {
			r.Events = slices.DeleteFunc(r.Events, func(e *mvccpb.Event) bool { return e.Kv.GetModRevision() < w.next })
		}
		w.overlaps = false
		if len(r.Events) == 0 {
			return false, nil
		}
		w.next = max(w.next, r.Events[len(r.Events)-1].Kv.GetModRevision()+1)
	default:
		w.next = max(w.next, r.Header.GetRevision()+1)
		if ws.transparent && !w.request.ProgressNotify {
			return false, nil
		}
	}
	r.WatchId = w.id
	return true, nil
}

// loginError returns the error for which a watcher was canceled if a new token would be the remedy, and otherwise nil.
func loginError(r *pb.WatchResponse) error {
	for _, err := range []error{ErrTokenExpired, rpctypes.ErrGRPCAuthOldRevision, rpctypes.ErrGRPCUserEmpty} {
		if strings.HasSuffix(r.CancelReason, rpctypes.ErrorDesc(err)) {
			return err
		}
	}
	return nil
}

// created is translate for the response to a pending creation.
func (ws *watchers) created(r *pb.WatchResponse) (deliver bool, _ error) {
	// kvorum's proxy may confirm watchers in another order. etcd's proxy keeps the order, and assigns IDs below the
	// requested ones. A rejection has no ID.
	i := max(0, slices.IndexFunc(ws.creating, func(w *watcher) bool { return w.requestedID() == r.WatchId }))
	w := ws.creating[i]
	ws.creating = slices.Delete(ws.creating, i, i+1)
	if w.isProbe {
		ws.probed(r)
		ws.keepsDeletions = OrderingOf(r) == Ordered
		return false, nil
	}
	resumed := w.confirmed
	if r.Canceled {
		if err := loginError(r); err != nil && (resumed || ws.logsIn && ws.accepted) {
			return false, err
		}
		delete(ws.all, w.id)
		r.Created, r.WatchId = !resumed, w.id
		if resumed && r.CancelReason == "" {
			r.CancelReason = "the server has rejected the resumption of the watch"
		}
		return true, nil
	}
	w.memberID, w.confirmed, ws.accepted = r.WatchId, true, true
	ws.running[w.memberID] = w
	if w.next == 0 {
		w.next = r.Header.GetRevision() + 1
	}
	if ws.all[w.id] == nil { // the caller has canceled it meanwhile
		ws.send(Cancel(w.memberID))
	}
	r.WatchId = w.id
	return !resumed, nil
}
