// Package pause provides a sleep that ends with a context.
package pause

import (
	"context"
	"time"
)

// For waits for d, or until ctx ends. It reports whether ctx is still active.
func For(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
