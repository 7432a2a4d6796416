//go:build unix

package child

import (
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// ReaderExited reports whether an output is a pipe or socket without a reader. A command that inherits it dies of SIGPIPE
// at its first write, which says nothing about the work that it was given.
func ReaderExited(output io.Writer) (exited bool) {
	file, ok := output.(*os.File)
	if !ok {
		return false
	}
	if raw, err := file.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // a closed file counts as working
			status := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}
			_, err := unix.Poll(status, 0)
			exited = err == nil && status[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0
		})
	}
	return exited
}
