package fileio

import (
	"errors"
	"math"
	"os"

	win32 "golang.org/x/sys/windows"
)

func lock(f *os.File, exclusive bool) error {
	how := uint32(0)
	if exclusive {
		how = win32.LOCKFILE_EXCLUSIVE_LOCK
	}
	return lockByte(f, how, &win32.Overlapped{})
}

func shareDatabase(f *os.File) error {
	return lockByte(f, 0, &win32.Overlapped{Offset: math.MaxUint32, OffsetHigh: math.MaxUint32})
}

func lockByte(f *os.File, how uint32, at *win32.Overlapped) error {
	err := win32.LockFileEx(win32.Handle(f.Fd()), how|win32.LOCKFILE_FAIL_IMMEDIATELY, 0, 1, 0, at)
	if errors.Is(err, win32.ERROR_LOCK_VIOLATION) {
		return ErrLocked
	}
	return err
}
