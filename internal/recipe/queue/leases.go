package queue

import (
	"context"
	"maps"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/base/longlock"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/format/quotaclass"
	"github.com/kvorum/kvorum/internal/recipe/kv"
)

// leases lets the keys of a queue that expire at about the same time share a lease, which saves a grant and a
// revocation for each job. A lease is granted for a second more than needed, and handed out during that second.
// A claim is extended by moving it to a newer lease.
type leases struct {
	class quotaclass.Class

	mu    longlock.Mutex
	byTTL map[int64]*sharedLease
}

func newLeases(class quotaclass.Class) *leases {
	return &leases{class: class, byTTL: map[int64]*sharedLease{}}
}

type sharedLease struct {
	id        int64
	requested time.Time
	keys      int
}

// leaseKeysMax bounds the cost of a put, for which the store checks the user's rights on all keys of the lease.
const leaseKeysMax = 256

// spentLeasesMax is the number of TTLs for which the last lease is remembered after its second.
const spentLeasesMax = 64

// get returns a lease that lasts for at least ttl, counted from a time that is not in the future.
func (l *leases) get(ctx context.Context, s coord.Store, began time.Time, ttl time.Duration) (int64, error) {
	seconds := kv.Seconds(ttl)
	l.mu.Lock()
	defer l.mu.Unlock()
	spent := func(_ int64, s *sharedLease) bool {
		return began.Sub(s.requested) >= time.Second || s.keys >= leaseKeysMax
	}
	shared := l.byTTL[seconds]
	if shared == nil || spent(seconds, shared) {
		requested := time.Now()
		id, err := l.grant(ctx, s, seconds+1)
		if coord.Is(err, fault.LeaseQuota) && l.class == quotaclass.WorkerLease && shared != nil {
			// Workers must go on, even with long TTLs. The price is that the other keys of the lease last longer.
			if renewed, _ := kv.KeepAlive(ctx, s, shared.id); renewed > 0 {
				id, err = shared.id, nil
			}
		}
		if err != nil {
			return 0, err
		}
		if len(l.byTTL) >= spentLeasesMax {
			maps.DeleteFunc(l.byTTL, spent)
		}
		shared = &sharedLease{id: id, requested: requested}
		l.byTTL[seconds] = shared
	}
	shared.keys++
	return shared.id, nil
}

func (l *leases) grant(ctx context.Context, s coord.Store, seconds int64) (int64, error) {
	for {
		r, err := s.Lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: l.class.LeaseID(rand.Int64()), TTL: seconds})
		if !coord.Is(err, rpctypes.ErrLeaseExist) {
			return r.GetID(), err
		}
	}
}

// commit executes the transaction that build returns. It builds it again if a lease has been revoked meanwhile.
// The TTLs count from began.
func (l *leases) commit(
	ctx context.Context, s coord.Store, began time.Time, build func(lease func(ttl time.Duration) int64) *pb.TxnRequest,
) (*pb.TxnResponse, error) {
	for again := false; ; again = true {
		var failed error
		txn := build(func(ttl time.Duration) (id int64) {
			if failed == nil {
				id, failed = l.get(ctx, s, began, ttl)
			}
			return id
		})
		if failed != nil {
			return nil, failed
		}
		r, err := s.KV.Txn(ctx, txn)
		if again || !coord.Is(err, rpctypes.ErrLeaseNotFound) {
			return r, err
		}
		l.mu.Lock()
		clear(l.byTTL)
		l.mu.Unlock()
	}
}
