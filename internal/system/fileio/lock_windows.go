package fileio

import (
	"errors"
	"math"
	"os"

	"golang.org/x/sys/windows"
)

func lock(f *os.File, exclusive bool) error {
	how := uint32(0)
	if exclusive {
		how = windows.LOCKFILE_EXCLUSIVE_LOCK
	}
	return lockByte(f, how, &windows.Overlapped{})
}

func shareDatabase(f *os.File) error {
	return lockByte(f, 0, &windows.Overlapped{Offset: math.MaxUint32, OffsetHigh: math.MaxUint32})
}

func lockByte(f *os.File, how uint32, at *windows.Overlapped) error {
	err := windows.LockFileEx(windows.Handle(f.Fd()), how|windows.LOCKFILE_FAIL_IMMEDIATELY, 0, 1, 0, at)
	if errors.Is(err, windows.ERROR_LOCK_VIOLATION) {
		return ErrLocked
	}
	return err
}
