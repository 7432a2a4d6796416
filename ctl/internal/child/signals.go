package child

import (
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"
)

// lastReceived has the time at which a subscription last received a signal, by os.Signal.
var lastReceived sync.Map

// Signals returns the signals that this program should pass to Process.Signal, and a function that
// ends the subscription. Signals that the program ignores, as under nohup, stay ignored.
func Signals() (<-chan os.Signal, func()) {
	received, recorded := subscribe(), subscribe()
	var recording sync.WaitGroup
	recording.Go(func() {
		for s := range recorded {
			lastReceived.Store(s, time.Now())
		}
	})
	return received, func() {
		signal.Stop(received)
		signal.Stop(recorded)
		close(recorded)
		recording.Wait()
	}
}

func subscribe() chan os.Signal {
	received := make(chan os.Signal, 2*len(forwarded))
	for _, s := range forwarded {
		if !signal.Ignored(s) {
			signal.Notify(received, s)
		}
	}
	return received
}

// Terminates reports whether s is one of the signals that ask a program to exit: SIGINT or SIGTERM.
func Terminates(s os.Signal) bool { return s == os.Interrupt || s == syscall.SIGTERM }
