// Package pause provides a sleep that ends with a context.
package pause

import (
	"context"
	"runtime"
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

// Yield lets the process catch up with its input. Call it between a timeout and the reaction to it, and then check the cause again.
//
// Go runs a goroutine whose timer has expired before those whose sockets are readable. So in a process that lacks processor time, timeouts
// overtake responses that have already arrived, and the reactions delay those even more. Yield waits for several rounds of the goroutines
// that are ready, since a request and its response each need about two. In an idle process, that takes microseconds.
func Yield() {
	const rounds = 6
	for range rounds {
		runtime.Gosched()
	}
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
