package fileio

import "golang.org/x/sys/unix"

// EvictPages removes a synced range of a file from the page cache.
func EvictPages(f CachedFile, from, to int64) {
	if fd := int(f.Fd()); fd >= 0 {
		_ = unix.Fadvise(fd, from, to-from, unix.FADV_DONTNEED)
	}
}
