package pagecache

import "golang.org/x/sys/unix"

// Evict removes a synced range of a file from the page cache.
func Evict(f File, from, to int64) {
	if fd := int(f.Fd()); fd >= 0 {
		_ = unix.Fadvise(fd, from, to-from, unix.FADV_DONTNEED)
	}
}

// StartWriteBack makes the disk write the changes of a file, without waiting for them. A later sync is then short,
// and reports any error.
func StartWriteBack(f File) { _ = unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE) }
