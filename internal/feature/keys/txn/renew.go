package txn

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
)

// TTLs holds the TTLs of renewed leases by their IDs. A lease that does not exist has the TTL 0.
type TTLs map[int64]time.Duration

// Expired reports whether a lease was not renewed.
func (t TTLs) Expired(lease int64) bool { return t[lease] == 0 }

// renewAttempts is enough to reach a working member when three of seven have failed.
const renewAttempts = 4

// KeepAlive renews a lease once, and returns its TTL, or 0 if it does not exist.
func KeepAlive(ctx context.Context, s kvstore.Store, lease int64) (time.Duration, error) {
	ttls, err := Renew(ctx, s, lease)
	return ttls[lease], err
}

// Renew renews leases once. If the stream is handed back or abandoned, Renew opens another, which goes to the
// next endpoint: the client library does that only for unary calls.
func Renew(ctx context.Context, s kvstore.Store, leases ...int64) (TTLs, error) {
	if len(leases) == 0 {
		return TTLs{}, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for attempt := 1; ; attempt++ {
		stream, err := s.Lease.LeaseKeepAlive(ctx)
		if err != nil {
			return nil, err
		}
		ttls, err := RenewOn(stream, leases)
		if attempt == renewAttempts || !failover.Moved(err) {
			return ttls, err
		}
	}
}

// RenewOn renews leases once on an open stream.
func RenewOn(stream pb.Lease_LeaseKeepAliveClient, leases []int64) (TTLs, error) {
	for _, id := range leases {
		_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: id}) // Recv returns the cause of an error
	}
	ttls := make(TTLs, len(leases))
	for range leases {
		r, err := stream.Recv()
		if err != nil {
			return nil, err
		}
		ttls[r.ID] = time.Duration(max(0, r.TTL)) * time.Second
	}
	return ttls, nil
}
