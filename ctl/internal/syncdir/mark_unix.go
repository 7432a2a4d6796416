//go:build linux || darwin

package syncdir

import (
	"os"

	"golang.org/x/sys/unix"
)

// hasFlag asks for the one attribute. Listing all of them fails if another process adds its own mark meanwhile.
func hasFlag(dir, attribute string) bool {
	_, err := unix.Getxattr(dir, attribute, nil)
	return err == nil
}

func setFlag(f *os.File, attribute string) error {
	return unix.Fsetxattr(int(f.Fd()), attribute, []byte("1"), 0)
}

func removeFlag(f *os.File, attribute string) error { return unix.Fremovexattr(int(f.Fd()), attribute) }
