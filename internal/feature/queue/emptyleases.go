package queue

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/system/pause"
)

// The lease of a delay outlives a job that is canceled or deleted, by up to DelayMax. Meanwhile it counts towards its producer's allowance,
// which grows only with the keys of queues. A producer that cancels many jobs would thus be unable to add any for weeks.
//
// Cancel cannot revoke the lease, because a host may just have handed it to another job, whose delay would then end early. But a host hands
// out the lease of a producer for only a second. So the leader revokes those that it finds without keys twice, long after that. The leases
// of workers are left to expire, since leases.fill may use them again.

// emptyLeaseInterval is the time between two searches. It far exceeds the time for which a command may be in flight.
const emptyLeaseInterval = time.Minute

// revokeEmptyLeases revokes the leases of producers that have no keys, until ctx ends. The next search repeats what has failed.
func (m *Module) revokeEmptyLeases(ctx context.Context) {
	store := m.host.Store.WithCallTimeout(callTimeout)
	var previous map[int64]bool
	for pause.For(ctx, emptyLeaseInterval) {
		ids, err := m.member.EmptyLeases(ctx)
		if err != nil {
			continue
		}
		found := map[int64]bool{}
		var revocations errgroup.Group
		revocations.SetLimit(leaseCallsMax)
		for id := range ids {
			found[id] = true
			if previous[id] && ctx.Err() == nil {
				revocations.Go(func() error {
					_, err := store.Lease.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: id})
					return err
				})
			}
		}
		_ = revocations.Wait()
		previous = found
	}
}
