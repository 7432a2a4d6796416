package txn

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// pollInterval is the time between two readings for metrics.
const pollInterval = 5 * time.Second

// Poll passes the result of read to publish every few seconds, until ctx ends. The result is the zero value
// if read fails, and while the host has no keys with the prefix. Proxies do not poll: members report the same.
func Poll[T any](
	ctx context.Context, host route.Host, prefix string, read func(context.Context) (T, error), publish func(T),
) {
	for ; host.HasKeys != nil && ctx.Err() == nil; pause.For(ctx, pollInterval) {
		var result T
		if host.HasKeys(prefix) {
			limited, cancel := context.WithTimeout(ctx, pollInterval)
			if r, err := read(limited); err == nil {
				result = r
			}
			cancel()
		}
		publish(result)
	}
}
