package cluster

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/failover"
)

// leases corrects the result of a revocation that etcd's client library has repeated. The library does that after an
// uncertain attempt, with a new request ID or none, and then finds that the lease is gone.
type leases struct{ clientv3.Lease }

func (l leases) Revoke(ctx context.Context, id clientv3.LeaseID) (*clientv3.LeaseRevokeResponse, error) {
	tracked, uncertain := failover.TrackUncertain(ctx)
	r, err := l.Lease.Revoke(tracked, id)
	if !errors.Is(err, rpctypes.ErrLeaseNotFound) || !uncertain() {
		return r, err
	}
	gone, err := l.TimeToLive(ctx, id) // for a header whose revision is not older than the revocation
	if err != nil {
		return nil, err
	}
	return &clientv3.LeaseRevokeResponse{Header: gone.ResponseHeader}, nil
}
