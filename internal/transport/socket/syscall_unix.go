//go:build unix && (!linux || race)

package socket

import "syscall"

const supported = true

// These calls also tell the race detector that a read follows the write of its bytes.

func read(fd uintptr, b []byte) (int, error) { return syscall.Read(int(fd), b) }

func write(fd uintptr, b []byte) (int, error) { return syscall.Write(int(fd), b) }
