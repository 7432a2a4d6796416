//go:build unix && !linux

package host

import "golang.org/x/sys/unix"

// diskSpace returns the size of the disk that contains dir, and how much of it is free.
func diskSpace(dir string) (total, free int64) {
	var disk unix.Statfs_t
	if err := unix.Statfs(dir, &disk); err != nil {
		return 0, 0
	}
	return int64(disk.Blocks) * int64(disk.Bsize), int64(disk.Bavail) * int64(disk.Bsize)
}
