package child

import (
	"os"
	"os/signal"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/system/signals"
)

// pkill and service managers signal both this program and its guard process, which relays the signal. The two copies
// must count once, in either order: raise drops a late relayed copy, and Signals drops whichever follows an early one.
var lastReceived, lastRelayed signalTimes

// sameSignal is the longest time between two copies of a signal.
const sameSignal = 500 * time.Millisecond

// signalTimes records when each signal last occurred.
type signalTimes struct{ times sync.Map }

func (t *signalTimes) record(s os.Signal) { t.times.Store(s, time.Now()) }

func (t *signalTimes) recent(s os.Signal) bool {
	last, ok := t.times.Load(s)
	return ok && time.Since(last.(time.Time)) < sameSignal
}

// Signals returns the signals that this program should pass to Process.Signal, and a function that
// ends the subscription. Signals that the program ignores, as under nohup, stay ignored.
func Signals() (<-chan os.Signal, func()) {
	received := subscribe()
	merged := make(chan os.Signal, cap(received))
	var merging sync.WaitGroup
	merging.Go(func() {
		var delivered signalTimes
		for s := range received {
			if delivered.recent(s) && lastRelayed.recent(s) {
				continue
			}
			delivered.record(s)
			lastReceived.record(s)
			select {
			case merged <- s:
			default: // like package os/signal, never block
			}
		}
	})
	return merged, func() {
		signal.Stop(received)
		close(received)
		merging.Wait()
	}
}

func subscribe() chan os.Signal {
	received := make(chan os.Signal, 2*len(forwarded))
	signals.Notify(received, forwarded...)
	return received
}

// Terminates reports whether s is one of the signals that ask a program to exit: SIGINT or SIGTERM.
func Terminates(s os.Signal) bool { return signals.Terminates(s) }
