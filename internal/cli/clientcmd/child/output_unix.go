//go:build unix

package child

import (
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// ReaderExited reports whether an output is a pipe or socket without a reader. A command that inherits it dies of SIGPIPE
// at its first write, which says nothing about the work that it was given.
func ReaderExited(output io.Writer) bool {
	file, ok := output.(*os.File)
	if !ok {
		return false
	}
	events, _ := poll(file, unix.POLLOUT) // a closed file counts as working
	return events&(unix.POLLERR|unix.POLLHUP) != 0
}

// hasWriter reports whether a process is known to hold the other end of a pipe open.
func hasWriter(pipe *os.File) bool {
	events, ok := poll(pipe, unix.POLLIN)
	return ok && events&unix.POLLHUP == 0
}

// poll returns the pending events of a file. It does not block.
func poll(file *os.File, wanted int16) (events int16, ok bool) {
	if raw, err := file.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // it fails only for a closed file
			status := []unix.PollFd{{Fd: int32(fd), Events: wanted}}
			if _, err := unix.Poll(status, 0); err == nil {
				events, ok = status[0].Revents, true
			}
		})
	}
	return events, ok
}
