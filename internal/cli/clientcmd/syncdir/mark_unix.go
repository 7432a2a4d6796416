//go:build linux || darwin

package syncdir

import (
	"os"

	"golang.org/x/sys/unix"
)

func setFlag(f *os.File, attribute string) error {
	return unix.Fsetxattr(int(f.Fd()), attribute, []byte("1"), 0)
}

func removeFlag(f *os.File, attribute string) error { return unix.Fremovexattr(int(f.Fd()), attribute) }
