//go:build unix

package signals

import (
	"os/signal"
	"syscall"
	"testing"
)

func TestUntilStopped_LeavesAnIgnoredHangupIgnored(t *testing.T) {
	signal.Ignore(syscall.SIGHUP, syscall.SIGINT) // as for "nohup program &"
	ctx, stop := UntilStopped(syscall.SIGHUP)
	defer stop()
	if !signal.Ignored(syscall.SIGHUP) {
		t.Error("SIGHUP would stop the program")
	}
	if err := syscall.Kill(syscall.Getpid(), syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	<-ctx.Done()
}
