//go:build unix

package testenv

import (
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

func isolateProcess() {
	syscall.Umask(0o022)

	// Children inherit an ignored signal, but not a handler. This process still does not react to the signal.
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT} {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}

	// The process stays in its group, so Ctrl-C still reaches it. A session leader would hang up its terminal.
	if session, err := unix.Getsid(0); err != nil || session == os.Getpid() {
		return
	}
	if terminal, err := unix.Open("/dev/tty", unix.O_RDONLY|unix.O_NONBLOCK, 0); err == nil {
		_ = unix.IoctlSetInt(terminal, unix.TIOCNOTTY, 0) // not every system supports it
		unix.Close(terminal)
	}
}
