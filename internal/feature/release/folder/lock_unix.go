//go:build unix

package folder

import (
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// lockTime is how long one command waits for another one to write its files.
const lockTime = 10 * time.Second

// lock lets other commands wait until unlock is called, so that the files of two exports are not mixed. A network file
// system may have no locks.
func lock(root *os.Root) (unlock func(), err error) {
	dir, err := root.Open(".")
	if err != nil {
		return nil, err
	}
	for end := time.Now().Add(lockTime); errors.Is(unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			dir.Close()
			return nil, errors.New("another command has been writing to the directory for 10 seconds")
		}
	}
	return func() { dir.Close() }, nil
}
