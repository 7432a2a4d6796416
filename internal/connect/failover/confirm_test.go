package failover

import (
	"context"
	"testing"
	"time"
)

func TestUnrepeatableWrite_AvoidsAFrozenLeaderDuringALongElection(t *testing.T) {
	for protocol, write := range map[string]func(context.Context, *cluster) (reachedFrozen bool){
		"HTTP": func(ctx context.Context, c *cluster) (reachedFrozen bool) {
			_ = c.pool.Send(ctx, Never, func(_ context.Context, e *Endpoint) error {
				reachedFrozen = e == c.pool.Endpoints()[0]
				return nil
			})
			return reachedFrozen
		},
		"gRPC": func(ctx context.Context, c *cluster) bool {
			_, err := c.Compact(ctx, 1)
			return err != nil || c.members[0].calls.Load() > 0
		},
	} {
		simulate(t, 3, func(t *testing.T, c *cluster) {
			c.members[0].frozen.Store(true)
			c.members[1].unconfirmed.Store(true)
			c.members[2].unconfirmed.Store(true)
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			if write(ctx, c) {
				t.Errorf("the %s write went to the frozen member", protocol)
			}
		})
	}
}
