package kv

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/heartbeat"
)

// uncheckedMax is how often in a row Keep renews the leases of a holding without having its keys checked.
const uncheckedMax = 6

// A Keeper leaves the leases and keys of one owner to the client's heartbeats. It is not safe for concurrent use.
//
// A holding stays in the heartbeats while its owner changes it. That takes several requests, and at a slow member the leases
// would otherwise expire meanwhile.
type Keeper struct {
	Store coord.Store

	remove    func()                    // nil without a holding
	leases    []int64                   // of that holding
	confirmed atomic.Pointer[time.Time] // when the last heartbeat that has renewed them was sent; may be nil
}

// Drop ends the renewals. The owner must call it when it ends, and whenever its keys should rather expire than stay as they are.
func (k *Keeper) Drop() {
	if k.remove != nil {
		k.remove()
		k.remove = nil
	}
}

// IsCarried reports whether heartbeats renew a holding that was intact at the last one.
func (k *Keeper) IsCarried() bool { return k.remove != nil && k.Store.Holdings.AreCarried() }

// Keep replaces the holding, and returns when the caller has to read or write its keys. That is when ctx ends or wake
// delivers, when the holding has changed, when suffices rejects a result, and when no heartbeat confirms it in time. Without
// heartbeats, Keep returns after one period, which must be at most a third of the TTL.
func (k *Keeper) Keep(ctx context.Context, h heartbeat.Holding, wake <-chan struct{}, suffices func(heartbeat.Result) bool) {
	results := make(chan heartbeat.Result, 1)
	k.Drop()
	// Heartbeats have continued during the owner's write. Without their results, a slow write would cause a separate renewal.
	leases := h.Leases()
	if last := k.confirmed.Swap(nil); last != nil && last.After(h.Renewed) && slices.Equal(leases, k.leases) {
		h.Renewed = *last
	}
	k.leases = leases
	k.remove = k.Store.Holdings.Add(h, func(r heartbeat.Result) {
		if r.Intact {
			k.confirmed.Store(&r.Sent)
		}
		select {
		case results <- r:
		default: // the next heartbeat repeats it
		}
	})

	var renewing sync.WaitGroup
	defer renewing.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var renewal chan bool // delivers the result of renewAll; nil unless that is running
	var cancelRenewal context.CancelFunc

	timer := time.NewTimer(h.Period)
	defer timer.Stop()
	for renewed, unchecked := h.Renewed, 0; ; {
		left := time.Until(renewed.Add(h.Period + lateness(k.Store, h.Period)))
		switch {
		case renewal != nil:
			timer.Stop()
		case left > 0:
			timer.Reset(left)
		case !k.Store.Budget.Clients().IsLarge() || unchecked == uncheckedMax:
			return
		default:
			// In a large fleet, a late heartbeat usually means overload. If each client then read its keys, the overload
			// would sustain itself.
			result := make(chan bool, 1)
			ctx, cancel := context.WithCancel(ctx)
			renewing.Go(func() {
				defer cancel()
				result <- renewAll(ctx, k.Store, h)
			})
			renewal, cancelRenewal, renewed = result, cancel, time.Now()
			unchecked++
			continue
		}
		select {
		case <-ctx.Done():
			return
		case <-wake:
			return
		case <-timer.C:
		case ok := <-renewal:
			renewal, renewed = nil, time.Now() // it may have waited for the end of an outage
			if !ok {
				return
			}
		case r := <-results:
			if !r.Intact {
				k.Drop() // the leases may now belong to another process
				return
			}
			if !suffices(r) {
				return
			}
			unchecked = 0
			if r.Sent.After(renewed) {
				renewed = r.Sent
				if renewal != nil { // an outage may have kept it from being sent
					cancelRenewal()
					renewal = nil
				}
			}
		}
	}
}

// lateness returns how long to wait for the result of a heartbeat that is due. At least a period remains until the TTL ends,
// unless the member is slow: a separate renewal would then only queue behind the heartbeat.
func lateness(s coord.Store, period time.Duration) time.Duration {
	slack := s.Budget.Clients().Slack()
	if !s.Holdings.AreCarried() {
		return min(slack, period/2)
	}
	return min(slack+period/8, period) + s.Budget.Allowance()
}

// renewAll reports whether all leases of a holding were renewed. It waits long, because a pending renewal
// costs nothing, and is the first request that a recovering member serves.
func renewAll(ctx context.Context, s coord.Store, h heartbeat.Holding) bool {
	ctx, cancel := context.WithTimeout(ctx, s.Budget.Clients().Timeout(h.Period))
	defer cancel()
	leases := h.Leases()
	var ttls TTLs
	err := failover.Persist(ctx, s.Budget, func() (err error) {
		ttls, err = Renew(failover.Background(ctx), s, leases...)
		return err
	})
	return err == nil && !slices.ContainsFunc(leases, ttls.Expired)
}
