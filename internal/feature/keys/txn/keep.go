package txn

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// uncheckedMax is the number of periods for which Keep renews the leases of a holding without having its keys checked.
const uncheckedMax = 12

// A Keeper leaves the leases and keys of one owner to the client's heartbeats. It is not safe for concurrent use.
//
// A holding stays in the heartbeats while its owner changes it. That takes several requests, and at a slow member the leases
// would otherwise expire meanwhile.
type Keeper struct {
	Store kvstore.Store

	// Failed, if not nil, is called by Keep whenever a renewal is overdue or is going to be repeated.
	Failed func(error)

	remove    func()  // nil without a holding
	leases    []int64 // of that holding
	isLost    bool
	confirmed atomic.Pointer[time.Time] // when the last heartbeat that has renewed them was sent; may be nil
}

// Drop ends the renewals. The owner must call it when it ends, and whenever its keys should rather expire than stay as they are.
func (k *Keeper) Drop() {
	if k.remove != nil {
		k.remove()
		k.remove = nil
	}
}

// IsLost reports whether the last call of Keep has found its holding expired or changed. After an outage, that is true for all
// clients at once, and nothing is left to save by haste. So the owner should acquire an admission slot before its first request.
func (k *Keeper) IsLost() bool { return k.isLost }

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
	k.leases, k.isLost = leases, false
	k.remove = k.Store.Holdings.Add(h, func(r heartbeat.Result) {
		if r.Intact {
			k.confirmed.Store(&r.Sent)
		}
		select {
		case results <- r:
		default: // the next heartbeat repeats it
		}
	})

	k.await(ctx, h, results, wake, suffices)
}

// await is the loop of Keep. After a missed heartbeat, it only renews the leases. The member may be overloaded, and if each
// client then read its keys, the overload would sustain itself.
func (k *Keeper) await(
	ctx context.Context, h heartbeat.Holding, results <-chan heartbeat.Result, wake <-chan struct{}, suffices func(heartbeat.Result) bool,
) {
	var renewal <-chan error // nil unless one is pending
	stopRenewal := func() {}
	defer func() { stopRenewal() }()
	var sent time.Time // of that renewal
	failures := 0
	missed := time.NewTimer(k.untilMissed(h, h.Renewed))
	defer missed.Stop()
	for checked := time.Now(); ; {
		select {
		case <-ctx.Done():
			return
		case <-wake:
			return
		case <-missed.C:
			pause.Yield()
			if len(results) > 0 { // the result sets the timer again
				continue
			}
			if renewal != nil {
				k.report(heartbeat.ErrUnconfirmed)
				continue
			}
			if !k.Store.Holdings.AreCarried() { // no heartbeat is going to check the keys
				return
			}
			if time.Since(checked) > uncheckedMax*h.Period {
				return
			}
			sent = time.Now()
			renewal, stopRenewal = startRenewal(ctx, k.Store, h)
			missed.Reset(h.Period * 3 / 2)
		case err := <-renewal:
			renewal = nil
			switch {
			case err == nil:
				missed.Reset(k.untilMissed(h, sent))
				failures = 0
			case ctx.Err() != nil, !failover.Transient(err):
				k.isLost = err == errExpired
				return
			default:
				k.report(err)
				failures++
				missed.Reset(k.retryDelay(h, failures))
			}
		case r := <-results:
			if !r.Intact {
				k.Drop() // the leases may now belong to another process
				k.isLost = true
				return
			}
			if !suffices(r) {
				return
			}
			stopRenewal()
			renewal, failures, checked = nil, 0, time.Now()
			missed.Reset(k.untilMissed(h, r.Sent))
		}
	}
}

func (k *Keeper) report(err error) {
	if k.Failed != nil && !errors.Is(err, failover.ErrAbandoned) { // otherwise another member works
		k.Failed(err)
	}
}

// untilMissed returns how long to wait for the heartbeat that follows a renewal.
func (k *Keeper) untilMissed(h heartbeat.Holding, renewed time.Time) time.Duration {
	due := max(time.Until(renewed.Add(h.Period)), 0)
	if !k.Store.Holdings.AreCarried() {
		return due
	}
	return due + k.Store.Budget.Interval().Fallback(3*h.Period)
}

// retryDelay returns the pause after some renewals in a row have failed.
func (k *Keeper) retryDelay(h heartbeat.Holding, failures int) time.Duration {
	if failures == 1 { // only one member may have failed, and the TTL is about to end
		return 0
	}
	// If the lease still exists, the cluster has an outage. It then gets a whole TTL after that.
	return h.Period/16 + k.Store.Budget.Spend(h.Period*3/2)
}

var errExpired = errors.New("a lease has expired")

// startRenewal renews the leases of a holding by a separate call. stop cancels that, and waits for it.
func startRenewal(ctx context.Context, s kvstore.Store, h heartbeat.Holding) (_ <-chan error, stop func()) {
	result := make(chan error, 1)
	ctx, cancel := context.WithCancel(failover.Background(ctx))
	var running sync.WaitGroup
	running.Go(func() {
		defer cancel()
		ctx, cancel := context.WithTimeout(ctx, s.BackgroundTimeout(max(h.Period*3/4, time.Second)))
		defer cancel()
		leases := h.Leases()
		ttls, err := Renew(ctx, s, leases...)
		if err == nil && slices.ContainsFunc(leases, ttls.Expired) {
			err = errExpired
		}
		result <- err
	})
	return result, func() {
		cancel()
		running.Wait()
	}
}
