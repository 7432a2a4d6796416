package peer

import (
	"os"

	"golang.org/x/sys/unix"
)

// startWriteBack makes the disk write the changes of a file, without waiting for them. A later sync is then short,
// and reports any error.
func startWriteBack(file *os.File) {
	_ = unix.SyncFileRange(int(file.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE)
}
