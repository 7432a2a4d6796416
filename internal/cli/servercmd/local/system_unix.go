//go:build unix

package local

import (
	"io/fs"
	"os/signal"
	"syscall"
)

// KeepFilesPrivate lets only this user read new files.
func KeepFilesPrivate() { syscall.Umask(0o077) }

// ReadInBackground makes terminal reads fail while the process is in the background, instead of suspending it.
func ReadInBackground() { signal.Ignore(syscall.SIGTTIN) }

func ownerIn(info fs.FileInfo) (uid, gid int) {
	s := info.Sys().(*syscall.Stat_t)
	return int(s.Uid), int(s.Gid)
}
