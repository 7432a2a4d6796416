// Package filelock locks files as etcd does on each system, so that each respects the other's locks. The system
// releases a lock when the file is closed.
package filelock

import (
	"errors"
	"os"
	"syscall"
)

// ErrLocked is returned for a file that another process has locked.
var ErrLocked = errors.New("locked by another process")

// Share lets other processes share the lock, but not have it exclusively.
func Share(f *os.File) error { return asLocked(lock(f, false)) }

// Own gets the lock exclusively.
func Own(f *os.File) error { return asLocked(lock(f, true)) }

// ShareDatabase is Share for the database file of etcd, whose locks are of another kind.
func ShareDatabase(f *os.File) error { return asLocked(shareDatabase(f)) }

func asLocked(err error) error {
	if errors.Is(err, syscall.EAGAIN) || errors.Is(err, syscall.EACCES) {
		return ErrLocked
	}
	return err
}
