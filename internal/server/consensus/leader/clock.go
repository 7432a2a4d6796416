package leader

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/system/simhook"
)

// Clock is the time as Leases and Deadlines see it. They wait only here and in
// calls of Cluster, so a simulation can run them.
type Clock interface {
	Now() time.Time

	// Wait returns after d, or when it receives from wake, or when ctx ends.
	Wait(ctx context.Context, d time.Duration, wake <-chan struct{})
}

// waitWatching calls c.Wait, and reports whether the wait overran by more than late, which indicates that the process
// was suspended. It waits at most late/2, so that a long wait cannot hide a suspension. If late is 0 or d is never, it
// only waits.
//
// The rest of a member learns of a freeze from the replica. The leader's tasks cannot, because they run on their own Clock.
func waitWatching(ctx context.Context, c Clock, d time.Duration, wake <-chan struct{}, late time.Duration) bool {
	if late == 0 || d == never {
		c.Wait(ctx, d, wake)
		return false
	}
	d = min(d, late/2)
	end := c.Now().Add(d)
	c.Wait(ctx, d, wake)
	return c.Now().Sub(end) > late
}

type systemClock struct{}

func (systemClock) Now() time.Time { return time.Now() }

func (systemClock) Wait(ctx context.Context, d time.Duration, wake <-chan struct{}) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-wake:
	case <-timer.C:
	}
	simhook.DelayOf(ctx)(simhook.AfterTimer)
}

// untilScheduled returns the time until the next multiple of an interval. Periodic work that leaves no trace in the
// state follows this schedule, which is the same for all leaders, so that elections and restarts do not postpone it.
func untilScheduled(now time.Time, interval time.Duration) time.Duration {
	return now.Truncate(interval).Add(interval).Sub(now)
}
