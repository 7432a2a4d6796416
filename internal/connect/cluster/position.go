package cluster

import (
	"context"

	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// Position returns a recent position for a write over HTTP. Its history ID is 0 if the cluster has reported none in time.
func (c *Conn) Position(ctx context.Context) requestid.Position {
	return c.pool.PositionWithin(ctx, positionTimeout)
}
