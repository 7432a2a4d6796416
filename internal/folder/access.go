package folder

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
)

// Access is the mode and owner of written files. Where a field is zero, a replaced file keeps what it had, and a new
// one gets the default.
type Access struct {
	Mode     fs.FileMode
	UID, GID *int
}

// has reports whether a file already has this access.
func (a Access) has(info fs.FileInfo) bool {
	uid, gid := ownerOf(info)
	return (a.Mode == 0 || a.Mode == info.Mode().Perm()) &&
		(a.UID == nil || *a.UID == uid) && (a.GID == nil || *a.GID == gid)
}

// createMode returns the mode with which to create the replacement of old, which may be nil. It is never more
// permissive than the final mode, because a process that opens the file early can read it later.
func (a Access) createMode(old fs.FileInfo) fs.FileMode {
	if old != nil || a.Mode != 0 {
		return 0o600
	}
	return 0o644
}

// fill sets the access of a new file that replaces old, which may be nil, and writes its content.
func (a Access) fill(f *os.File, write func(io.Writer) error, old fs.FileInfo) error {
	uid, gid, mode := -1, -1, a.Mode
	if old != nil {
		if mode = cmp.Or(mode, old.Mode().Perm()); os.Geteuid() == 0 { // only root can give files away
			uid, gid = ownerOf(old)
		}
	}
	uid, gid = *cmp.Or(a.UID, &uid), *cmp.Or(a.GID, &gid)
	var err error
	if uid != -1 || gid != -1 {
		err = f.Chown(uid, gid)
	}
	if old != nil || mode != 0 {
		err = errors.Join(err, f.Chmod(mode))
	}
	if err == nil {
		err = write(f)
	}
	return err
}
