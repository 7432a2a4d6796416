package kv

import (
	"context"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/heartbeat"
)

// uncheckedMax is how often in a row Keep renews the leases of a holding without having its keys checked.
const uncheckedMax = 6

// Keep leaves a holding to the client's heartbeats, and returns when the caller has to read its keys and renew its leases
// itself. That is when ctx ends or wake delivers, when the holding has changed, when suffices rejects a result, and when no
// heartbeat confirms it in time. Without heartbeats, Keep returns after one period, which must be at most a third of the TTL.
func Keep(ctx context.Context, s coord.Store, h heartbeat.Holding, wake <-chan struct{}, suffices func(heartbeat.Result) bool) {
	results := make(chan heartbeat.Result, 1)
	defer s.Holdings.Add(h, func(r heartbeat.Result) {
		select {
		case results <- r:
		default: // the next heartbeat repeats it
		}
	})()

	timer := time.NewTimer(h.Period)
	defer timer.Stop()
	for renewed, unchecked := h.Renewed, 0; ; {
		left := time.Until(renewed.Add(h.Period + lateness(s, h.Period)))
		if left <= 0 {
			// In a large fleet, a late heartbeat usually means overload. If each client then read its keys, the overload
			// would sustain itself.
			renewed = time.Now()
			if !s.Budget.Clients().IsLarge() || unchecked == uncheckedMax || !renewAll(ctx, s, h) {
				return
			}
			unchecked++
			continue
		}
		timer.Reset(left)
		select {
		case <-ctx.Done():
			return
		case <-wake:
			return
		case <-timer.C:
		case r := <-results:
			if !r.Intact || !suffices(r) {
				return
			}
			renewed, unchecked = r.Sent, 0
		}
	}
}

// lateness returns how long to wait for the result of a heartbeat that is due. At least a period remains until the TTL ends.
func lateness(s coord.Store, period time.Duration) time.Duration {
	slack := s.Budget.Clients().Slack()
	if !s.Holdings.AreCarried() {
		return min(slack, period/2)
	}
	return min(slack+period/8, period)
}

// renewAll reports whether all leases of a holding were renewed. It waits long, because a pending renewal
// costs nothing, and is the first request that a recovering member serves.
func renewAll(ctx context.Context, s coord.Store, h heartbeat.Holding) bool {
	ctx, cancel := context.WithTimeout(ctx, s.Budget.Clients().Timeout(h.Period))
	defer cancel()
	leases := h.Leases()
	ttls, err := Renew(failover.Background(ctx), s, leases...)
	return err == nil && !slices.ContainsFunc(leases, ttls.Expired)
}
