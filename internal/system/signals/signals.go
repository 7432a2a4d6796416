// Package signals decides which signals stop the programs. Subscribing to a signal undoes the parent's request to ignore
// it, as nohup makes for SIGHUP, so a program must check for that first.
package signals

import (
	"context"
	"os"
	"os/signal"
	"slices"
	"syscall"
)

var terminating = []os.Signal{os.Interrupt, syscall.SIGTERM}

// Terminates reports whether s is one of the signals that ask a program to exit: SIGINT or SIGTERM.
func Terminates(s os.Signal) bool { return slices.Contains(terminating, s) }

// UntilStopped returns a context that ends with SIGINT, SIGTERM, or one of the other signals unless that is ignored.
// SIGINT always counts: a shell ignores it for background jobs, which scripts nevertheless stop with it.
func UntilStopped(others ...os.Signal) (context.Context, context.CancelFunc) {
	return signal.NotifyContext(context.Background(), append(heeded(others), terminating...)...)
}

// Notify is signal.Notify for those of the signals that are not ignored.
func Notify(c chan<- os.Signal, all ...os.Signal) {
	for _, s := range heeded(all) {
		signal.Notify(c, s)
	}
}

func heeded(all []os.Signal) []os.Signal { return slices.DeleteFunc(slices.Clone(all), signal.Ignored) }
