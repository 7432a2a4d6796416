package view

import (
	"context"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/resume"
)

// HasHistory reports whether the store's uncompacted history contains a change of a selected key with a prefix.
func HasHistory(ctx context.Context, store coord.Store, prefix string, selects func(key string) bool) (bool, error) {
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

// firstResponse watches a prefix from a revision, and returns the first events, the cancellation, or the progress
// notification which shows that there are no events.
func firstResponse(ctx context.Context, store coord.Store, prefix string, from int64) (*pb.WatchResponse, error) {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream := watch(ctx, store, failover.Moved)
	key, end := Prefix(prefix)
	stream.Send(createRequest(key, end, from))
	if created, err := stream.Recv(); err != nil || created.Canceled {
		return created, err
	}
	wg.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(progressInterval):
				stream.Send(resume.Progress())
			}
		}
	})
	return stream.Recv()
}
