package lock

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
)

// fresh is the age up to which a renewal is not repeated. A new holder loses at most that much of its TTL.
func (g Grant) fresh() time.Duration { return min(g.TTL/20, 500*time.Millisecond) }

func (c *contender) renew(ctx context.Context) error {
	c.informed = false // what it knows is as old as the last renewal
	store := c.store
	if c.timedOut { // the store may be slow rather than hung
		store = c.patient
	}
	sent := time.Now()
	ttl, err := txn.KeepAlive(ctx, store, c.grant.Lease)
	c.timedOut = kvstore.StatusOf(err).Code() == codes.DeadlineExceeded || kvstore.Is(err, rpctypes.ErrTimeout)
	if err != nil {
		return err
	}
	if ttl == 0 {
		return ErrLost
	}
	c.grant.TTL, c.grant.Renewed, c.blocking = ttl, sent, false
	return nil
}

// abandonIfBlocking returns ErrLost if a waiter whose renewal has timed out must give up its entry.
//
// Such a renewal may have taken effect. If all of them do, the entry holds the lock indefinitely, but the waiter cannot use it. That
// differs from an outage in that reads succeed. One read is no evidence, since the outage may have ended just before it.
func (c *contender) abandonIfBlocking(ctx context.Context) error {
	if time.Since(c.grant.Renewed) <= c.grant.TTL { // a renewal at another member is more urgent
		return nil
	}
	ahead, err := c.look(ctx)
	holds := err == nil && ahead == nil
	if errors.Is(err, ErrLost) || (holds && c.blocking) {
		return ErrLost
	}
	c.blocking = holds
	return nil
}
