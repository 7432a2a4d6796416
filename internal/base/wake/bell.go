package wake

import (
	"os"
	"syscall"
	"time"
)

// A Bell whose average delay has exceeded delayMax is not Prompt for lateFor.
const (
	delayMax = time.Millisecond / 2
	lateFor  = 100 * time.Millisecond
)

// Bell wakes a goroutine without waking a thread.
//
// When a channel or a sync.Cond wakes a goroutine, the Go runtime also wakes an idle thread, which searches for work
// and sleeps again. Far from saturation, that costs more than the work. A Bell is a pipe: the thread that rings it
// finds the waiting goroutine in the network poller as soon as it has nothing else to do.
//
// A busy process polls the network rarely, so a Bell is slow there. Its owner reports each delay to Woken, and waits
// in another way unless the Bell is Prompt. Only Ring may be called by other goroutines.
type Bell struct {
	// Immutable.
	ringFD int
	file   *os.File // the other end of the pipe
	poller syscall.RawConn

	delay time.Duration // The moving average of the delays.
	late  time.Time     // When that last exceeded delayMax.
}

// Prompt reports whether the recent delays were short. It is false for a nil Bell.
func (b *Bell) Prompt() bool { return b != nil && time.Since(b.late) > lateFor }

// Woken records the time from a call of Ring to the return of Wait.
func (b *Bell) Woken(delay time.Duration) {
	b.delay += (delay - b.delay) / 8
	if b.delay > delayMax {
		b.delay, b.late = delayMax/2, time.Now()
	}
}
