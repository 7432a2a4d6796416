package pagecache

import "golang.org/x/sys/unix"

// Evict removes a synced range of a file from the page cache.
func Evict(f File, from, to int64) {
	if fd := int(f.Fd()); fd >= 0 {
		_ = unix.Fadvise(fd, from, to-from, unix.FADV_DONTNEED)
	}
}
