package durable

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// MkdirAll creates a directory and its missing parents with the owner that r sets. Existing directories stay as they are.
func (r Replacer) MkdirAll(name string) error {
	t, name, err := r.confine(name)
	if err != nil {
		return err
	}
	defer t.Close()
	return r.mkdirAll(t, name)
}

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

// MkdirWith is MkdirAllIn for a directory that gets some access, except for the owner that r sets.
func (r Replacer) MkdirWith(root *os.Root, name string, a Access) error {
	if err := r.mkdirAll(root, filepath.Dir(name)); err != nil {
		return err
	}
	switch err := root.Mkdir(name, 0o700); {
	case errors.Is(err, fs.ErrExist):
		return nil
	case err != nil:
		return err
	}
	dir, err := root.Open(name + "/.") // fails if a file has replaced it
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := r.setOwner(dir); err != nil {
		return err
	}
	r.Mode = 0 // it applies only to files
	return a.metadata(fs.ModePerm|fs.ModeSetgid|fs.ModeSticky).copyTo(dir, r)
}
