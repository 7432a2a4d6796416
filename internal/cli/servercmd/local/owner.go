package local

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// KeepOwner calls write, which changes or creates a data directory. If root runs the command, KeepOwner then gives
// all files to the owner of the directory, or of its nearest existing parent: the server runs as its own user, and
// could not read root's files.
func KeepOwner(dir string, write func() error) error {
	if os.Geteuid() != 0 {
		return write()
	}
	uid, gid, err := OwnerOf(dir)
	if err != nil {
		return err
	}
	return errors.Join(write(), giveTo(dir, uid, gid))
}

func OwnerOf(dir string) (uid, gid int, err error) {
	dir, err = filepath.Abs(dir)
	if err != nil {
		return 0, 0, err
	}
	info, err := os.Stat(dir)
	for errors.Is(err, fs.ErrNotExist) && dir != filepath.Dir(dir) {
		dir = filepath.Dir(dir)
		info, err = os.Stat(dir)
	}
	if err != nil {
		return 0, 0, err
	}
	uid, gid = ownerIn(info)
	return uid, gid, nil
}

func giveTo(dir string, uid, gid int) error {
	if uid == 0 {
		return nil
	}
	root, err := os.OpenRoot(dir) // so that no link leads elsewhere
	if errors.Is(err, fs.ErrNotExist) {
		return nil // nothing was written
	}
	if err != nil {
		return err
	}
	defer root.Close()
	err = fs.WalkDir(root.FS(), ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return root.Lchown(name, uid, gid)
	})
	if err != nil {
		return fmt.Errorf("change the owner of %s to the server's user: %w", dir, err)
	}
	return nil
}
