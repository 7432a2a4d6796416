package member

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
)

// stuckSamples is the number of consecutive samples without a tick after which the Raft loop is stuck.
const stuckSamples = 15

// A watchdog detects a stuck Raft loop. It takes no lock, since the loop may hold any. It counts samples instead of
// reading a clock, so a suspension of the whole process does not count.
type watchdog struct{ stuck atomic.Bool }

// run samples a counter of ticks until ctx ends.
func (w *watchdog) run(ctx context.Context, interval time.Duration, ticks func() uint64) {
	last, unchanged := ticks(), 0
	for pause.For(ctx, interval) {
		unchanged++
		if now := ticks(); now != last {
			last, unchanged = now, 0
		}
		w.stuck.Store(unchanged >= stuckSamples)
	}
}
