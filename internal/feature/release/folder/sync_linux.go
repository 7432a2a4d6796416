package folder

import (
	"os"

	"golang.org/x/sys/unix"
)

const canSyncFiles = true

// syncFiles waits until the file system has stored what was written. One call is much faster
// than one for each file.
func syncFiles(root *os.Root) error {
	dir, err := root.Open(".")
	if err != nil {
		return err
	}
	defer dir.Close()
	return os.NewSyscallError("syncfs", unix.Syncfs(int(dir.Fd())))
}
