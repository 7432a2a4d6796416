package wake

import (
	"os"
	"syscall"
	"time"
)

// A Bell whose average delay has exceeded delayMax is not Prompt for a pause. Each attempt to use it under load delays
// some requests, so the pause doubles if the attempt fails within pauseMin.
const (
	delayMax = time.Millisecond / 2
	pauseMin = 100 * time.Millisecond
	pauseMax = 32 * pauseMin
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
	pause time.Duration // The length of the last pause.
	until time.Time     // Its end.
}

// Prompt reports whether the recent delays were short. It is false for a nil Bell.
func (b *Bell) Prompt() bool { return b != nil && time.Since(b.until) >= 0 }

// Woken records the time from a call of Ring to the return of Wait.
func (b *Bell) Woken(delay time.Duration) {
	b.delay += (delay - b.delay) / 8
	if b.delay <= delayMax {
		return
	}
	if time.Since(b.until) < pauseMin {
		b.pause = min(2*b.pause, pauseMax)
	} else {
		b.pause = pauseMin
	}
	b.delay, b.until = delayMax/2, time.Now().Add(b.pause)
}
