//go:build unix

package tty

import (
	"os"

	"golang.org/x/sys/unix"
)

// isForegroundJob reports whether this process leads the foreground group of a terminal, but not its session. An
// interactive shell starts its commands in that way, whereas those of a script stay in the script's group.
func isForegroundJob(terminal *os.File) bool {
	foreground, errGroup := unix.IoctlGetInt(int(terminal.Fd()), unix.TIOCGPGRP)
	session, errSession := unix.Getsid(0)
	return errGroup == nil && errSession == nil && foreground == os.Getpid() && session != os.Getpid()
}
