package view

import (
	"context"
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/resume"
)

// HasHistory reports whether the store's uncompacted history contains a change of a selected key with a prefix.
func HasHistory(ctx context.Context, store kvstore.Store, prefix string, selects func(key string) bool) (bool, error) {
	isSelected := func(e *mvccpb.Event) bool { return selects(string(e.Kv.Key)) }
	for from := int64(1); ; {
		r, err := firstResponse(ctx, store, prefix, from)
		switch {
		case err != nil:
			return false, err
		case r.CompactRevision > from:
			from = r.CompactRevision
		case r.Canceled:
			return false, cancelError(r.CancelReason)
		case len(r.Events) == 0:
			return false, nil
		case slices.ContainsFunc(r.Events, isSelected):
			return true, nil
		default:
			last := r.Events[len(r.Events)-1].Kv.ModRevision
			if last >= r.Header.GetRevision() {
				return false, nil
			}
			from = last + 1
		}
	}
}

// historyWait is how long a watcher waits for events at a server that cannot show that there are none. etcd sends
// history every 100 ms.
const historyWait = time.Second

// firstResponse watches a prefix from a revision, and returns the first events, the cancellation, or an empty response
// if there are no events.
func firstResponse(ctx context.Context, store kvstore.Store, prefix string, from int64) (*pb.WatchResponse, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stream := watch(ctx, store, failover.Moved)
	key, end := Prefix(prefix)
	stream.Add(createRequest(key, end, from))
	if created, err := stream.Recv(); err != nil || created.Canceled {
		return created, err
	}
	noEvents := errors.New("no events")
	defer time.AfterFunc(historyWait, func() {
		if o := stream.Ordering(); o == resume.Unordered || o == resume.Ignored {
			cancel(noEvents)
		}
	}).Stop()
	stream.RequestProgress()
	for {
		r, err := stream.Recv()
		if err != nil && context.Cause(ctx) == noEvents {
			return new(pb.WatchResponse), nil
		}
		if err != nil || r.Canceled || len(r.Events) > 0 || stream.Ordering() == resume.Ordered {
			return r, err
		}
	}
}
