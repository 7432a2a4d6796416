//go:build unix

package folder

import (
	"io/fs"
	"syscall"
)

// ownerOf returns the owner of a file, or -1 if it is unknown.
func ownerOf(info fs.FileInfo) (uid, gid int) {
	if owner, ok := info.Sys().(*syscall.Stat_t); ok {
		return int(owner.Uid), int(owner.Gid)
	}
	return -1, -1
}
