package cluster

import (
	"context"
	"time"
)

// positionTimeout limits the wait for a position.
const positionTimeout = 250 * time.Millisecond

// HonorsRequestIDs reports whether the cluster is known to execute a write once for each request ID, which etcd does not. Only then does
// the pool move a write away from a silent endpoint.
func (c *Conn) HonorsRequestIDs(ctx context.Context) bool {
	return c.pool.PositionWithin(ctx, positionTimeout).History != 0
}
