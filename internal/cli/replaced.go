package cli

import (
	"cmp"
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// A watch resumes on whichever cluster responds at its endpoints. If that was restored or bootstrapped again, the
// revision of the watch means something else there, and changes are missed without any error.

// replacedInterval is the time between two checks whether the cluster was replaced.
const replacedInterval = 2 * time.Second

// ErrReplaced is the cause with which the context of UntilReplaced ends.
var ErrReplaced = errors.New("the cluster was restored or replaced")

// LineageOf returns the lineage of a cluster, which is unknown if the server has none or does not respond.
func LineageOf(ctx context.Context, c *clientv3.Client) lineage.Lineage {
	return lineage.OfStatus(StatusOf(ctx, c))
}

// StatusOf returns the status of any member, or nil.
func StatusOf(ctx context.Context, c *clientv3.Client) *pb.StatusResponse {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	status, _ := clientv3.RetryMaintenanceClient(c, c.ActiveConnection()).Status(ctx, &pb.StatusRequest{})
	return status
}

// UntilReplaced returns a context that ends with the cause ErrReplaced when the cluster is no longer the one that
// responds now. stop ends it and waits for its goroutine.
func UntilReplaced(ctx context.Context, c *clientv3.Client) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	status, ended := StatusOf(ctx, c), make(chan struct{})
	go func() {
		defer close(ended)
		for known := storeRevisionOf(status); pause.For(ctx, replacedInterval); {
			switch now := storeRevisionOf(StatusOf(ctx, c)); {
			case now.Revision == 0: // no member has responded
			case known.Revision == 0 || now.Continues(known):
				now.ID = cmp.Or(now.ID, known.ID)
				known = now
			case !now.SameStore(known) || hasGoneBack(ctx, c, known):
				cancel(ErrReplaced)
			}
		}
	}()
	return ctx, func() { cancel(nil); <-ended }
}

func storeRevisionOf(status *pb.StatusResponse) lineage.StoreRevision {
	return lineage.StoreRevisionOf(status.GetHeader(), lineage.OfStatus(status).ID)
}

// hasGoneBack makes a linearizable read, because a member whose status has a lower revision may only be behind.
func hasGoneBack(ctx context.Context, c *clientv3.Client, known lineage.StoreRevision) bool {
	ctx, cancel := context.WithTimeout(ctx, replacedInterval)
	defer cancel()
	r, err := c.Get(ctx, "\x00", clientv3.WithCountOnly())
	return err == nil && !lineage.StoreRevisionOf(r.Header, known.ID).Continues(known)
}
