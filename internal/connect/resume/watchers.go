package resume

import (
	"maps"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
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
}

// watchers records the requests and responses of a stream, from which it can restore the stream on a new connection.
type watchers struct {
	all           map[int64]*watcher // by watcher.id; without canceled ones
	nextID        int64
	wantsProgress bool // a progress request of the caller has no response yet
	hidesProgress bool // the caller has its response, so further ones result from trackProgress

	// The state of the last connection.
	connected bool
	queue     []*pb.WatchRequest // not sent yet
	creating  []*watcher         // not confirmed by the member, in the order of the requests
	running   map[int64]*watcher // by watcher.memberID
}

// restart queues the requests that a new connection begins with.
func (ws *watchers) restart() {
	ws.connected, ws.queue, ws.creating, ws.running = true, nil, nil, map[int64]*watcher{}
	for _, id := range slices.Sorted(maps.Keys(ws.all)) {
		ws.create(ws.all[id])
	}
	if ws.wantsProgress {
		ws.send(Progress())
	}
}

func (ws *watchers) send(r *pb.WatchRequest) {
	if ws.connected {
		ws.queue = append(ws.queue, r)
	}
}

func (ws *watchers) create(w *watcher) {
	r := proto.CloneOf(w.request)
	r.StartRevision = w.next
	ws.creating = append(ws.creating, w)
	ws.send(Create(r))
}

// request records a request of the caller.
func (ws *watchers) request(r *pb.WatchRequest) {
	switch union := r.RequestUnion.(type) {
	case *pb.WatchRequest_CreateRequest:
		w := &watcher{id: ws.nextID, request: union.CreateRequest, next: union.CreateRequest.StartRevision}
		ws.all[w.id] = w
		ws.nextID++
		ws.create(w)
	case *pb.WatchRequest_CancelRequest:
		w := ws.all[union.CancelRequest.WatchId]
		delete(ws.all, union.CancelRequest.WatchId)
		if w != nil && ws.running[w.memberID] == w {
			ws.send(Cancel(w.memberID))
		}
	case *pb.WatchRequest_ProgressRequest:
		ws.wantsProgress, ws.hidesProgress = true, false
		ws.send(r)
	}
}

// trackProgress requests a progress notification, which the caller receives only if it is waiting for one.
func (ws *watchers) trackProgress() {
	ws.hidesProgress = !ws.wantsProgress
	ws.send(Progress())
}

// translate records a member's response, changes it into the caller's, and reports whether the caller receives it.
func (ws *watchers) translate(r *pb.WatchResponse) (deliver bool, _ error) {
	if r.Created && len(ws.creating) > 0 {
		return ws.created(r)
	}
	if r.WatchId == noID && !r.Canceled {
		ws.wantsProgress = false
		for _, w := range ws.running {
			w.next = max(w.next, r.Header.GetRevision()+1)
		}
		return !ws.hidesProgress, nil
	}
	w := ws.running[r.WatchId]
	switch {
	case w == nil:
		return r.WatchId == noID, nil
	case r.Canceled:
		delete(ws.running, w.memberID)
		delete(ws.all, w.id)
	case len(r.Events) > 0:
		w.next = max(w.next, r.Events[len(r.Events)-1].Kv.GetModRevision()+1)
	default:
		w.next = max(w.next, r.Header.GetRevision()+1)
	}
	r.WatchId = w.id
	return true, nil
}

// created is translate for the response to the oldest pending creation.
func (ws *watchers) created(r *pb.WatchResponse) (deliver bool, _ error) {
	w := ws.creating[0]
	ws.creating = ws.creating[1:]
	resumed := w.confirmed
	if r.Canceled {
		if resumed && strings.HasSuffix(r.CancelReason, rpctypes.ErrInvalidAuthToken.Error()) {
			return false, ErrTokenExpired
		}
		delete(ws.all, w.id)
		if resumed {
			r.Created, r.WatchId = false, w.id
		}
		return true, nil
	}
	w.memberID, w.confirmed = r.WatchId, true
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
