package cli

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/rules/lineage"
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
	known, ended := StatusOf(ctx, c), make(chan struct{})
	go func() {
		defer close(ended)
		for pause.For(ctx, replacedInterval) {
			switch now := StatusOf(ctx, c); {
			case now == nil:
			case known != nil && isReplaced(ctx, c, known, now):
				cancel(ErrReplaced)
			case known == nil || (now.GetHeader().GetRevision() >= known.GetHeader().GetRevision() &&
				(lineage.OfStatus(known).ID.IsZero() || !lineage.OfStatus(now).ID.IsZero())):
				known = now
			}
		}
	}()
	return ctx, func() { cancel(nil); <-ended }
}

func isReplaced(ctx context.Context, c *clientv3.Client, known, now *pb.StatusResponse) bool {
	if lineage.OfStatus(known).ID.Differs(lineage.OfStatus(now).ID) ||
		known.GetHeader().GetClusterId() != now.GetHeader().GetClusterId() {
		return true
	}
	if now.GetHeader().GetRevision() >= known.GetHeader().GetRevision() {
		return false
	}
	// The member may only be behind. A linearizable read shows whether the cluster has gone back.
	ctx, cancel := context.WithTimeout(ctx, replacedInterval)
	defer cancel()
	r, err := c.Get(ctx, "\x00", clientv3.WithCountOnly())
	return err == nil && r.Header.Revision < known.GetHeader().GetRevision()
}
