package durable

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// emptyDirMode is the mode of a new directory until it gets its own. A stricter one would fail a service that walks the tree
// meanwhile, and the directory has nothing to hide yet.
const emptyDirMode = 0o755

// MkdirAll creates a directory with the owner that r sets, and its parents as MkdirParents does. Existing directories stay as
// they are.
func (r Replacer) MkdirAll(name string) error {
	return r.mkdirPath(name, true)
}

// MkdirParents creates the missing directories above a file. The owner that r sets may search them whatever the umask is, but
// does not get them, because they may later contain the files of other services.
func (r Replacer) MkdirParents(name string) error {
	return r.mkdirPath(filepath.Dir(name), false)
}

func (r Replacer) mkdirPath(name string, givesLast bool) error {
	t, name, err := r.confine(name)
	if err != nil {
		return err
	}
	defer t.Close()
	created, err := r.mkdirMissing(t, name)
	for i, dir := range created {
		if i == 0 && givesLast {
			err = errors.Join(err, r.give(t, dir))
		} else {
			err = errors.Join(err, withDir(t, dir, makeSearchable))
		}
	}
	return err
}

// MkdirAllIn creates a directory below a root, and its missing parents. All get the owner that r sets.
func (r Replacer) MkdirAllIn(root *os.Root, name string) error {
	created, err := r.mkdirMissing(root, name)
	for _, dir := range created {
		err = errors.Join(err, r.give(root, dir))
	}
	return err
}

// mkdirMissing creates a directory and its parents. If r sets an owner, it returns the new ones. The innermost comes first, so
// that a new owner cannot redirect a later path.
func (r Replacer) mkdirMissing(t tree, name string) (missing []string, _ error) {
	for dir := filepath.Clean(name); r.setsOwner() && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := t.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		missing = append(missing, dir)
	}
	if err := t.MkdirAll(name, 0o755); err != nil {
		return nil, err
	}
	return missing, nil
}

func (r Replacer) give(t tree, dir string) error {
	unchanged := -1
	return t.Lchown(dir, *cmp.Or(r.UID, &unchanged), *cmp.Or(r.GID, &unchanged))
}

func makeSearchable(dir *os.File) error {
	info, err := dir.Stat()
	if err != nil || info.Mode()&0o111 == 0o111 {
		return err
	}
	return dir.Chmod(info.Mode() | 0o111)
}

func withDir(t tree, name string, do func(*os.File) error) error {
	dir, err := t.OpenFile(name+"/.", os.O_RDONLY, 0) // fails if a file has replaced it
	if err != nil {
		return err
	}
	defer dir.Close()
	return do(dir)
}

// MkdirWith is MkdirAllIn for a directory that gets some access, except for the owner that r sets.
func (r Replacer) MkdirWith(root *os.Root, name string, a Access) error {
	if err := r.MkdirAllIn(root, filepath.Dir(name)); err != nil {
		return err
	}
	switch err := root.Mkdir(name, emptyDirMode); {
	case errors.Is(err, fs.ErrExist):
		return nil
	case err != nil:
		return err
	}
	r.Mode = 0 // it applies only to files
	return withDir(root, name, func(dir *os.File) error {
		if err := r.setOwner(dir); err != nil {
			return err
		}
		return a.metadata(fs.ModePerm|fs.ModeSetgid|fs.ModeSticky).copyTo(dir, r)
	})
}
