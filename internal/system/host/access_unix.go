//go:build unix

package host

import "golang.org/x/sys/unix"

// MayWrite returns why this process may not create files in a directory.
func MayWrite(dir string) error { return unix.Access(dir, unix.W_OK|unix.X_OK) }
