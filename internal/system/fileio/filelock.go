package fileio

import (
	"errors"
	"os"
	"syscall"
)

// This file locks files as etcd does on each system, so that each respects the other's locks. The system
// releases a lock when the file is closed.

// ErrLocked is returned for a file that another process has locked.
var ErrLocked = errors.New("locked by another process")

// LockShared lets other processes share the lock, but not have it exclusively.
func LockShared(f *os.File) error { return asLocked(lock(f, false)) }

// Lock gets the lock exclusively.
func Lock(f *os.File) error { return asLocked(lock(f, true)) }

// LockDatabaseShared is LockShared for the database file of etcd, whose locks are of another kind.
func LockDatabaseShared(f *os.File) error { return asLocked(shareDatabase(f)) }

func asLocked(err error) error {
	if errors.Is(err, syscall.EAGAIN) || errors.Is(err, syscall.EACCES) {
		return ErrLocked
	}
	return err
}
