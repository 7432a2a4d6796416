package archive

import (
	"errors"
	"io/fs"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// asOwner calls function, which accesses files. If the process runs as root, the call has the permissions of the owner
// of path, or of its nearest existing parent: file servers usually deny root, and new files must belong to the user
// that runs kvorum. After a permission error, asOwner calls function again as root.
func asOwner(path string, function func() error) error {
	if os.Geteuid() != 0 {
		return function()
	}
	user, group, known := ownerOf(existing(path))
	if !known || user == 0 {
		return function()
	}
	err := withRights(user, group, function)
	if errors.Is(err, fs.ErrPermission) {
		return function()
	}
	return err
}

// withRights calls a function on a thread that accesses files as another user.
func withRights(user, group int, function func() error) error {
	// If the thread does not get its rights back, it remains locked, and ends with the goroutine.
	runtime.LockOSThread()
	_, _ = unix.Setfsgid(group), unix.Setfsuid(user)
	err := function()
	_, _ = unix.Setfsuid(0), unix.Setfsgid(os.Getegid())
	const unchanged = -1
	uid, _ := unix.SetfsuidRetUid(unchanged)
	gid, _ := unix.SetfsgidRetGid(unchanged)
	if uid == 0 && gid == os.Getegid() {
		runtime.UnlockOSThread()
	}
	return err
}
