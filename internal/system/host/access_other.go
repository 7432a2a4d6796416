//go:build !unix

package host

import "os"

// MayWrite returns an error if the directory does not exist. Only an attempt would show whether it can be written.
func MayWrite(dir string) error {
	_, err := os.Stat(dir)
	return err
}
