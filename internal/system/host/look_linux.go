package host

import (
	"cmp"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/kvorum/kvorum/internal/system/datadir"
)

// fileSystems are those that are worth a name. A member on any other one has no problem with it.
var fileSystems = map[int64]string{
	unix.TMPFS_MAGIC: "tmpfs", unix.RAMFS_MAGIC: "ramfs",
	unix.NFS_SUPER_MAGIC: "nfs", unix.SMB_SUPER_MAGIC: "smb", unix.SMB2_SUPER_MAGIC: "smb", unix.CIFS_SUPER_MAGIC: "cifs",
	unix.CEPH_SUPER_MAGIC: "ceph", unix.V9FS_MAGIC: "9p", unix.AFS_SUPER_MAGIC: "afs", unix.FUSE_SUPER_MAGIC: "fuse",
	unix.EXT4_SUPER_MAGIC: "ext4", unix.XFS_SUPER_MAGIC: "xfs", unix.BTRFS_SUPER_MAGIC: "btrfs", unix.OVERLAYFS_SUPER_MAGIC: "overlay",
}

// Look returns the facts about the machine of this process, whose data are in dir.
func Look(dir string) (f Facts) {
	var disk unix.Statfs_t
	if err := unix.Statfs(datadir.Find(dir), &disk); err == nil {
		f.FileSystem = fileSystems[int64(disk.Type)&0xffffffff]
		// Linux counts blocks in Frsize; Bsize is only the preferred size of a transfer.
		unit := cmp.Or(int64(disk.Frsize), int64(disk.Bsize))
		f.DiskBytes, f.DiskFree = int64(disk.Blocks)*unit, int64(disk.Bavail)*unit
		if disk.Files <= math.MaxInt64 && disk.Ffree <= disk.Files { // some report nonsense for "unlimited"
			f.Inodes, f.InodesFree = int64(disk.Files), int64(disk.Ffree)
		}
	}
	if self, err := procfs.Self(); err == nil {
		status, _ := self.NewStatus() // zero on failure
		f.Swapped = int64(status.VmSwap)
	}
	return f
}

// IsRunning reports whether a server uses a data directory.
func IsRunning(dir string) (bool, error) {
	f, err := os.Open(filepath.Join(datadir.Find(dir), "LOCK"))
	if err != nil {
		return false, err
	}
	defer f.Close()
	lock := unix.Flock_t{Type: unix.F_RDLCK}
	err = unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock)
	return lock.Type != unix.F_UNLCK, err
}

// SyncTime measures how long the disk of a data directory usually takes to sync a block. It uses a
// temporary file there.
func SyncTime(dir string) (time.Duration, error) {
	f, err := os.CreateTemp(dir, "doctor")
	if err != nil {
		return 0, err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	const blocks = 21
	block := make([]byte, 4096)
	if _, err := f.Write(make([]byte, blocks*len(block))); err != nil {
		return 0, err
	}
	if err := f.Sync(); err != nil {
		return 0, err
	}
	var took []time.Duration
	for i := range blocks {
		began := time.Now()
		if _, err := f.WriteAt(block, int64(i*len(block))); err != nil {
			return 0, err
		}
		if err := unix.Fdatasync(int(f.Fd())); err != nil {
			return 0, err
		}
		took = append(took, time.Since(began))
	}
	slices.Sort(took)
	return took[blocks/2], nil
}
