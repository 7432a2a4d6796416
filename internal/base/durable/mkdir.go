package durable

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// A tree is an *os.Root, or the whole file system.
type tree interface {
	Stat(name string) (fs.FileInfo, error)
	MkdirAll(name string, mode fs.FileMode) error
	Lchown(name string, uid, gid int) error
}

func (system) Stat(name string) (fs.FileInfo, error)        { return os.Stat(name) }
func (system) MkdirAll(name string, mode fs.FileMode) error { return os.MkdirAll(name, mode) }
func (system) Lchown(name string, uid, gid int) error       { return os.Lchown(name, uid, gid) }

// MkdirAll creates a directory and its missing parents with the owner that r sets. Existing directories stay as they are.
func (r Replacer) MkdirAll(name string) error { return r.mkdirAll(system{}, name) }

// MkdirAllIn is MkdirAll below a root.
func (r Replacer) MkdirAllIn(root *os.Root, name string) error { return r.mkdirAll(root, name) }

func (r Replacer) mkdirAll(t tree, name string) error {
	var missing []string
	for dir := filepath.Clean(name); (r.UID != nil || r.GID != nil) && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := t.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		missing = append(missing, dir)
	}
	if err := t.MkdirAll(name, 0o755); err != nil {
		return err
	}
	unchanged := -1
	for _, dir := range missing { // the innermost first, so that the new owner cannot redirect a later path
		if err := t.Lchown(dir, *cmp.Or(r.UID, &unchanged), *cmp.Or(r.GID, &unchanged)); err != nil {
			return err
		}
	}
	return nil
}
