//go:build unix

package archive

import (
	"os"
	"syscall"
)

const noFollow = syscall.O_NOFOLLOW

// ownerOf returns the user and the group that a file belongs to.
func ownerOf(path string) (user, group int, known bool) {
	info, err := os.Stat(path)
	if err != nil {
		return 0, 0, false
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, 0, false
	}
	return int(owner.Uid), int(owner.Gid), true
}

// giveToOwner gives a file of root to the owner of its directory, so that servers, which run as a user of their own, can read
// it. A share may refuse that: then the file remains as it is.
func giveToOwner(f *os.File, dir string) {
	if os.Geteuid() != 0 {
		return
	}
	if user, group, known := ownerOf(dir); known {
		_ = f.Chown(user, group)
	}
}

// device returns what identifies the disk or share of a file.
func device(path string) (id uint64, known bool) {
	info, err := os.Stat(path)
	if err != nil {
		return 0, false
	}
	file, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, false
	}
	return uint64(file.Dev), true
}

// mayWrite returns an error if this process cannot create files in a directory. Root may act as its owner.
func mayWrite(dir string) error {
	const writeAndSearch = 3
	if err := syscall.Access(dir, writeAndSearch); err != syscall.EACCES || os.Geteuid() != 0 {
		return err
	}
	return nil
}
