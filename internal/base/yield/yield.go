// Package yield makes bulk work, such as large lists, backups and compactions, leave the processors to writes.
//
// Go has no priorities. A goroutine that copies gigabytes keeps its processor for 10 ms at a time, and a write passes
// several goroutines, each of which waits its turn. A fixed rate limit would prevent that, but it would be too low for
// an idle member with many processors, or too high for a busy one with two.
//
// So the pause follows the harm. The apply loop reports how long committed writes have waited for it, which is
// microseconds while a processor is free, and does not depend on the disk or the network. Bulk work pauses in proportion
// to that wait. The more of it runs, the longer each part pauses, and the pause is bounded, so that all of it ends.
package yield

import (
	"sync/atomic"
	"time"
)

// StepBytes is how much bulk work is done between two pauses. It takes about half a millisecond.
const StepBytes = 128 << 10

// A step is followed by twice the wait beyond waitAllowed, but at most by pauseMax. So bulk work proceeds at about 30 MB/s
// or more. Under the load of Kubernetes, a lower allowance or a higher factor made lists slower, and writes no faster.
const (
	waitAllowed = 500 * time.Microsecond
	pauseFactor = 2
	pauseMax    = 4 * time.Millisecond
)

const (
	averageOf = 16                     // the number of waits that the moving average mostly consists of
	waitMax   = 2 * pauseMax           // a longer wait counts as this, so that a single stall is soon forgotten
	quietTime = 250 * time.Millisecond // the time without writes after which the average is ignored
)

// Pacer knows how long writes wait for a processor. The zero value is ready to use, and a nil Pacer never pauses.
type Pacer struct {
	wait     atomic.Int64 // a moving average, as a time.Duration
	observed atomic.Int64 // when it was last updated, in nanoseconds since 1970
}

// Observe records that a write has waited until now. Calls must not be concurrent.
func (p *Pacer) Observe(waited time.Duration, now time.Time) {
	average := p.wait.Load()
	p.wait.Store(average + (int64(min(waited, waitMax))-average)/averageOf)
	p.observed.Store(now.UnixNano())
}

// pause returns the pause that follows a step now.
func (p *Pacer) pause() time.Duration {
	if p == nil || time.Since(time.Unix(0, p.observed.Load())).Abs() > quietTime {
		return 0
	}
	return min(pauseFactor*max(time.Duration(p.wait.Load())-waitAllowed, 0), pauseMax)
}

// Pauses returns a function for one piece of bulk work. It takes the bytes that were processed since its last call, and
// returns how long the work should pause. Calls must not be concurrent.
func (p *Pacer) Pauses() func(bytes int) time.Duration {
	done := 0
	return func(bytes int) time.Duration {
		if done += bytes; done < StepBytes {
			return 0
		}
		steps := done / StepBytes
		done %= StepBytes
		return time.Duration(steps) * p.pause()
	}
}

// Steps is Pauses with a function that sleeps.
func (p *Pacer) Steps() func(bytes int) {
	pauses := p.Pauses()
	return func(bytes int) { time.Sleep(pauses(bytes)) }
}
