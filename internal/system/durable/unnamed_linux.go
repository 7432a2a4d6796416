package durable

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// createPrepared creates a file that gets its name only after prepare has succeeded. It returns nil if that fails for any
// reason, such as a file system without unnamed files.
func createPrepared(root *os.Root, name string, mode fs.FileMode, prepare func(*os.File) error) *os.File {
	dir, err := root.Open(filepath.Dir(name))
	if err != nil {
		return nil
	}
	defer dir.Close()
	fd, err := unix.Openat(int(dir.Fd()), ".", unix.O_TMPFILE|unix.O_WRONLY|unix.O_CLOEXEC, uint32(mode))
	if err != nil {
		return nil
	}
	f := os.NewFile(uintptr(fd), filepath.Join(root.Name(), name))
	if err = prepare(f); err == nil {
		err = unix.Linkat(unix.AT_FDCWD, fmt.Sprint("/proc/self/fd/", fd), int(dir.Fd()), filepath.Base(name), unix.AT_SYMLINK_FOLLOW)
	}
	if err != nil {
		f.Close()
		return nil
	}
	return f
}
