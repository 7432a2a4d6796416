package cluster

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// positionTimeout limits the wait for a position.
const positionTimeout = 250 * time.Millisecond

// HonorsRequestIDs reports whether the cluster is known to execute a write once for each request ID, which etcd does not. Only then does
// the pool move a write away from a silent endpoint.
func (c *Conn) HonorsRequestIDs(ctx context.Context) bool {
	return c.pool.PositionWithin(ctx, positionTimeout).History != 0
}

// A Mark is a point that the cluster has reached.
type Mark struct {
	Position requestid.Position
	Revision int64
	Received time.Time
}
