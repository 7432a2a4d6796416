package bootstrap

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// reserveBytes is enough to start a member whose disk is full, and to delete keys and their history.
const reserveBytes = 16 << 20

// useReserve deletes the reserve file if the disk is full, or creates it if there is enough space. File systems
// without fallocate have no reserve.
func (d *DataDir) useReserve() {
	var disk unix.Statfs_t
	if unix.Statfs(d.Path, &disk) == nil {
		d.adjustReserve(int64(disk.Bavail) * int64(disk.Frsize))
	}
}

// adjustReserve implements useReserve, given the number of free bytes on the disk.
func (d *DataDir) adjustReserve(free int64) {
	name := filepath.Join(d.Path, reserveName)
	_, err := os.Stat(name)
	switch {
	case err == nil && free < reserveBytes:
		_ = os.Remove(name)
	case errors.Is(err, fs.ErrNotExist) && free > 8*reserveBytes:
		f, err := os.OpenFile(name, os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			return
		}
		if err := errors.Join(unix.Fallocate(int(f.Fd()), 0, 0, reserveBytes), f.Close()); err != nil {
			_ = os.Remove(name)
		}
	}
}
