//go:build linux && (amd64 || arm64)

package wake

import (
	"os"
	"syscall"
	"time"
	"unsafe"
)

// NewBell returns nil if the process has too many open files.
func NewBell() *Bell {
	var fds [2]int
	if err := syscall.Pipe2(fds[:], syscall.O_NONBLOCK|syscall.O_CLOEXEC); err != nil {
		return nil
	}
	b := &Bell{ringFD: fds[1], file: os.NewFile(uintptr(fds[0]), "bell")}
	var err error
	b.poller, err = b.file.SyscallConn()
	if err != nil || b.file.SetReadDeadline(time.Time{}) != nil { // the second fails unless the poller has accepted the file
		b.Close()
		return nil
	}
	return b
}

// Ring ends one call of Wait. It never blocks, and does not use the Go runtime.
//
//go:nosplit
//go:norace
func (b *Bell) Ring() {
	var ring byte
	syscall.RawSyscall6(syscall.SYS_WRITE, uintptr(b.ringFD), uintptr(unsafe.Pointer(&ring)), 1, 0, 0, 0)
}

// Wait returns after one call of Ring, which may have been made earlier.
func (b *Bell) Wait() {
	if err := b.poller.Read(takeRing); err != nil {
		panic("wake: wait for a bell: " + err.Error()) // it has no deadline, so it was closed
	}
}

func takeRing(fd uintptr) bool {
	var ring byte
	n, _, errno := syscall.RawSyscall(syscall.SYS_READ, fd, uintptr(unsafe.Pointer(&ring)), 1)
	return errno == 0 && n == 1
}

// Close releases the bell, which may be nil. No other call may be in progress or follow.
func (b *Bell) Close() {
	if b != nil {
		_ = b.file.Close() // a pipe has nothing to flush
		_ = syscall.Close(b.ringFD)
	}
}
