package queue

import (
	"context"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
)

// leases lets the keys of a queue that expire at about the same time share a lease, which saves a grant and a
// revocation for each job. A lease is granted for a second more than needed, and handed out during that second.
// A claim is extended by moving it to a newer lease.
type leases struct {
	queue *queue
	class keyspace.QuotaClass

	mu    sync.Mutex
	byTTL map[int64]*sharedLease
}

func newLeases(q *queue, class keyspace.QuotaClass) *leases {
	return &leases{queue: q, class: class, byTTL: map[int64]*sharedLease{}}
}

type sharedLease struct {
	requested time.Time
	requester string // Caller.Key
	keys      int    // protected by leases.mu

	granted chan struct{} // closed when the grant has ended
	id      int64         // 0 if it has failed
}

// leaseKeysMax bounds the cost of a put, for which etcd checks the user's rights on all keys of the lease.
const leaseKeysMax = 256

// foreignGrantWait is how long a caller waits for the grant of another one, which may be queued behind that user's other writes.
const foreignGrantWait = 250 * time.Millisecond

// spentLeasesMax is the number of TTLs for which the last lease is remembered after its second.
const spentLeasesMax = 64

// get returns a lease that lasts for at least ttl, counted from a time that is not in the future.
func (l *leases) get(ctx context.Context, c Caller, began time.Time, ttl time.Duration) (int64, error) {
	shared, err := l.share(ctx, c, began, ttl)
	if err != nil {
		return 0, err
	}
	return shared.id, nil
}

// share is get for a caller that may call giveBack.
func (l *leases) share(ctx context.Context, c Caller, began time.Time, ttl time.Duration) (*sharedLease, error) {
	seconds := txn.Seconds(ttl)
	isSpent := func(_ int64, s *sharedLease) bool {
		return began.Sub(s.requested) >= time.Second || s.keys >= leaseKeysMax
	}
	var overdue <-chan time.Time
	for waitsForOthers := true; ; {
		l.mu.Lock()
		shared := l.byTTL[seconds]
		if shared == nil || isSpent(seconds, shared) || !shared.isUsable(waitsForOthers || shared.requester == c.Key) {
			if len(l.byTTL) >= spentLeasesMax {
				maps.DeleteFunc(l.byTTL, isSpent)
			}
			own := &sharedLease{requested: time.Now(), requester: c.Key, keys: 1, granted: make(chan struct{})}
			l.byTTL[seconds] = own
			l.mu.Unlock()
			if err := l.fill(ctx, c.Store, own, shared, seconds); err != nil {
				return nil, err
			}
			return own, nil
		}
		shared.keys++
		l.mu.Unlock()

		if shared.isUsable(false) {
			return shared, nil
		}
		if overdue == nil {
			overdue = time.After(foreignGrantWait)
		}
		select {
		case <-shared.granted:
			if shared.id != 0 {
				return shared, nil
			}
		case <-overdue:
			waitsForOthers = false
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// giveBack records that a caller of share has certainly attached no key to a lease. It reports whether that holds for all of them. The
// lease is then no longer handed out, and may be revoked. It is not for the leases of workers, which fill may reuse.
func (l *leases) giveBack(shared *sharedLease) (isUnused bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if shared.keys--; shared.keys > 0 {
		return false
	}
	shared.keys = leaseKeysMax
	return true
}

// isUsable reports whether the lease exists. While it is being granted, the result is the argument.
func (s *sharedLease) isUsable(ifPending bool) bool {
	select {
	case <-s.granted:
		return s.id != 0
	default:
		return ifPending
	}
}

// fill grants a lease that replaces previous, which may be nil.
func (l *leases) fill(ctx context.Context, s kvstore.Store, own, previous *sharedLease, seconds int64) error {
	id, err := l.grant(ctx, s, seconds+1)
	if kvstore.Is(err, fault.LeaseQuota) && l.class == keyspace.WorkerLease && previous != nil && previous.isUsable(false) {
		// Workers must continue, even with long TTLs. The price is that the other keys of the lease last longer.
		if renewed, _ := txn.KeepAlive(ctx, s, previous.id); renewed > 0 {
			id, err = previous.id, nil
		}
	}
	if err != nil && previous != nil {
		l.mu.Lock()
		if l.byTTL[seconds] == own {
			l.byTTL[seconds] = previous
		}
		l.mu.Unlock()
	}
	own.id = id
	close(own.granted)
	return err
}

func (l *leases) grant(ctx context.Context, s kvstore.Store, seconds int64) (int64, error) {
	// Any user may grant a lease, but one without permissions on the queue must not own the lease of its keys.
	if err := l.queue.checkReader(ctx, s); err != nil {
		return 0, err
	}
	for mayCreate := !strings.HasPrefix(string(l.queue.Keys), Prefix); ; {
		r, err := s.Lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: l.class.LeaseID(rand.Int64()), TTL: seconds})
		if mayCreate && kvstore.Is(err, fault.LeaseQuota) {
			// The allowances for the leases of queues apply to a namespace only once it has a queue. This may be its first job.
			mayCreate = false
			counter := l.queue.Last()
			if _, createErr := s.KV.Txn(ctx, txn.If(txn.Created(counter, 0), txn.Put(counter, []byte("0"), 0))); createErr == nil {
				continue
			}
		}
		if !kvstore.Is(err, rpctypes.ErrLeaseExist) {
			return r.GetID(), err
		}
	}
}

// retry calls write, and calls it again with new leases if one that it has got was revoked meanwhile.
func (l *leases) retry(write func() error) error {
	err := write()
	if !kvstore.Is(err, rpctypes.ErrLeaseNotFound) && !kvstore.Is(err, queueplan.ErrLeaseGone) {
		return err
	}
	l.mu.Lock()
	clear(l.byTTL)
	l.mu.Unlock()
	return write()
}
