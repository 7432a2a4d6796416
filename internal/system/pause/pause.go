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

// Until calls done at once, and again after each interval until it returns true. It returns false if timeout passes or
// ctx ends first. If done is true at once, Until does not read the clock.
func Until(ctx context.Context, interval, timeout time.Duration, done func() bool) bool {
	if done() {
		return true
	}
	for began := time.Now(); time.Since(began) < timeout && For(ctx, interval); {
		if done() {
			return true
		}
	}
	return false
}
