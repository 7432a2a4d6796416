//go:build linux && !race

package socket

import (
	"syscall"
	"unsafe"
)

const supported = true

// A system call on a nonblocking socket returns at once, so the scheduler need not know of it. If it does, it wakes
// its monitor thread, which then polls every 20 µs for a call that has blocked.

func read(fd uintptr, b []byte) (int, error) { return transfer(syscall.SYS_READ, fd, b) }

func write(fd uintptr, b []byte) (int, error) { return transfer(syscall.SYS_WRITE, fd, b) }

func transfer(call, fd uintptr, b []byte) (int, error) {
	const bytesMax = 256 << 10 // the garbage collector cannot stop this thread during the call
	n, _, errno := syscall.RawSyscall(call, fd, uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(min(len(b), bytesMax)))
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}
