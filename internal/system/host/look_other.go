//go:build !linux

package host

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/fileio"
)

// Look returns the facts about the machine of this process, whose data are in dir: only the size of the disk.
func Look(dir string) (f Facts) {
	f.DiskBytes, f.DiskFree = diskSpace(datadir.Find(dir))
	return f
}

// IsRunning reports whether a server uses a data directory.
func IsRunning(dir string) (bool, error) {
	f, err := os.Open(filepath.Join(datadir.Find(dir), "LOCK"))
	if err != nil {
		return false, err
	}
	defer f.Close()
	err = fileio.LockShared(f)
	if errors.Is(err, fileio.ErrLocked) {
		return true, nil
	}
	return false, err
}

// SyncTime does not measure the disk.
func SyncTime(string) (time.Duration, error) { return 0, errors.ErrUnsupported }
