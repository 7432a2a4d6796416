package fileio

import (
	"os"

	"golang.org/x/sys/unix"
)

func lock(f *os.File, exclusive bool) error {
	whole := unix.Flock_t{Type: unix.F_RDLCK}
	if exclusive {
		whole.Type = unix.F_WRLCK
	}
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &whole)
}
