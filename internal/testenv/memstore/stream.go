package memstore

import (
	"context"
	"path"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func (c conn) NewStream(
	ctx context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if path.Base(method) == "Watch" {
		return &watchStream{conn: c, ctx: ctx, requested: make(chan struct{}, 1)}, nil
	}
	return &renewalStream{conn: c, ctx: ctx}, nil
}

// renewalStream executes a renewal when the client asks for its response.
type renewalStream struct {
	grpc.ClientStream
	conn     conn
	ctx      context.Context
	requests []any // sent, and not answered yet
}

func (r *renewalStream) SendMsg(m any) error {
	r.requests = append(r.requests, m)
	return nil
}

func (r *renewalStream) RecvMsg(m any) error {
	next := r.requests[0]
	r.requests = r.requests[1:]
	return r.conn.Invoke(r.ctx, "LeaseKeepAlive", next, m)
}

// watchStream reads the events of its watchers from the history.
type watchStream struct {
	grpc.ClientStream
	conn      conn
	ctx       context.Context
	requested chan struct{}

	mu struct {
		sync.Mutex
		watchers []*pb.WatchCreateRequest // StartRevision advances
		replies  []*pb.WatchResponse      // to creations; not sent yet
		progress bool                     // was requested
	}
}

func (w *watchStream) SendMsg(m any) error {
	create, cancel := proto.CloneOf(m.(*pb.WatchRequest).GetCreateRequest()), m.(*pb.WatchRequest).GetCancelRequest()
	return w.conn.intercept(Call{Context: w.ctx, Method: "Watch", Request: m, Execute: func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		switch {
		case cancel != nil:
			w.mu.watchers = slices.DeleteFunc(w.mu.watchers, func(q *pb.WatchCreateRequest) bool { return q.WatchId == cancel.WatchId })
		case create == nil:
			w.mu.progress = true
		case create.StartRevision < 0:
			w.mu.replies = append(w.mu.replies, &pb.WatchResponse{WatchId: -1, Created: true, Canceled: true, CancelReason: fault.Compacted.Text})
		default:
			w.mu.watchers = append(w.mu.watchers, create)
			w.mu.replies = append(w.mu.replies, &pb.WatchResponse{WatchId: create.WatchId, Created: true})
		}
		select {
		case w.requested <- struct{}{}:
		default:
		}
		return nil
	}})
}

func (w *watchStream) RecvMsg(m any) error {
	for s := w.conn.store; w.ctx.Err() == nil; {
		s.mu.Lock()
		response, changed := w.next(s.machine.View()), s.mu.changed.Next()
		s.mu.Unlock()
		if response != nil {
			proto.Merge(m.(proto.Message), response)
			return nil
		}
		select {
		case <-changed:
		case <-w.requested:
		case <-w.ctx.Done():
		}
	}
	return status.FromContextError(w.ctx.Err()).Err()
}

// next returns the next response, or nil if there is none yet.
func (w *watchStream) next(view *state.View) *pb.WatchResponse {
	w.mu.Lock()
	defer w.mu.Unlock()
	r := &pb.WatchResponse{Header: headerOf(view)}
	if len(w.mu.replies) > 0 {
		proto.Merge(r, w.mu.replies[0])
		w.mu.replies = w.mu.replies[1:]
		return r
	}
	for i, q := range w.mu.watchers {
		r.WatchId = q.WatchId
		span := state.Span{Key: q.Key, End: q.RangeEnd}
		for e, err := range view.History(span, state.Revision(q.StartRevision), view.Revision) {
			if err != nil {
				w.mu.watchers = slices.Delete(w.mu.watchers, i, i+1)
				return &pb.WatchResponse{WatchId: q.WatchId, Canceled: true, CompactRevision: q.StartRevision}
			}
			kind, filter := mvccpb.PUT, pb.WatchCreateRequest_NOPUT
			if e.Deleted {
				kind, filter = mvccpb.DELETE, pb.WatchCreateRequest_NODELETE
			}
			if !slices.Contains(q.Filters, filter) {
				r.Events = append(r.Events, &mvccpb.Event{Type: kind, Kv: state.DecodePair(e.Pair)})
			}
		}
		if q.StartRevision = int64(view.Revision) + 1; len(r.Events) > 0 {
			return r
		}
	}
	if !w.mu.progress {
		return nil
	}
	w.mu.progress, r.WatchId = false, -1
	return r
}
