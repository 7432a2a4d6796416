package durable

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// A tree is an *os.Root, or the whole file system.
type tree interface {
	Stat(name string) (fs.FileInfo, error)
	MkdirAll(name string, mode fs.FileMode) error
	Lchown(name string, uid, gid int) error
	OpenFile(name string, flag int, mode fs.FileMode) (*os.File, error)
	OpenRoot(name string) (*os.Root, error)
	Close() error
}

type unconfined struct{}

func (unconfined) Stat(name string) (fs.FileInfo, error)        { return os.Stat(name) }
func (unconfined) MkdirAll(name string, mode fs.FileMode) error { return os.MkdirAll(name, mode) }
func (unconfined) Lchown(name string, uid, gid int) error       { return os.Lchown(name, uid, gid) }
func (unconfined) OpenRoot(name string) (*os.Root, error)       { return os.OpenRoot(name) }
func (unconfined) Close() error                                 { return nil }

func (unconfined) OpenFile(name string, flag int, mode fs.FileMode) (*os.File, error) {
	return os.OpenFile(name, flag, mode)
}

// confine returns the tree through which r must access a path, and the path's name in it. The caller closes the tree.
//
// If root writes files for another user, that user may own directories on the path, and could redirect the write to any file
// with a symbolic link. Rejecting all links would break layouts such as app/current -> /srv/app/v2. So a link of that user is
// followed only if the path ends below one of the user's directories. The outermost of these becomes an os.Root, which also
// contains the links that appear after this check.
func (r Replacer) confine(name string) (tree, string, error) {
	if r.UID == nil || *r.UID == 0 || os.Geteuid() != 0 {
		return unconfined{}, name, nil
	}
	t, err := traverse(name, *r.UID)
	switch {
	case err != nil:
		return nil, "", err
	case t.owned != "":
		root, err := os.OpenRoot(t.owned)
		return root, filepath.Join(".", t.at[len(t.owned):]), err
	case t.link != "":
		return nil, "", fmt.Errorf("the symbolic link %s belongs to user %d, and leads out of that user's directories: "+
			`remove it, or approve it with "chown -h root"`, t.link, *r.UID)
	}
	return unconfined{}, t.bypass, nil
}

// A traversal is the result of resolving a path, with respect to one user.
type traversal struct {
	at     string // the absolute path without symbolic links
	owned  string // the outermost directory of at that the user owns, or ""
	link   string // the first link of the user that was followed in such a directory, or ""
	bypass string // if owned is empty: an equivalent path that passes no directory of the user
}

// traverse resolves a path, of which any part may be missing.
func traverse(name string, uid int) (traversal, error) {
	t, rest := traversal{at: "/", bypass: name}, name
	if !filepath.IsAbs(name) {
		dir, err := syscall.Getwd() // unlike $PWD, it has no links
		if err != nil {
			return t, err
		}
		rest = dir + "/" + name
	}
	for links := 0; rest != ""; {
		var part string
		part, rest, _ = strings.Cut(rest, "/")
		t.at = filepath.Join(t.at, part)
		switch info, err := os.Lstat(t.at); {
		case err != nil: // the access reports it
		case info.IsDir() && OwnerOf(info) == uid:
			t.owned = cmp.Or(t.owned, t.at)
		case info.Mode().Type() == fs.ModeSymlink:
			if links++; links > linksMax {
				return t, &fs.PathError{Op: "open", Path: name, Err: syscall.ELOOP}
			}
			target, err := readLink(t.at, info)
			if err != nil {
				return t, err
			}
			if t.owned != "" && OwnerOf(info) == uid {
				t.link = cmp.Or(t.link, t.at)
			}
			t.at, rest = filepath.Dir(t.at), strings.TrimSuffix(target+"/"+rest, "/")
			if filepath.IsAbs(target) {
				t.at = "/"
			}
		}
		if len(t.at) < len(t.owned) { // the path has left that directory
			t.owned, t.bypass = "", t.at+"/"+rest
		}
	}
	return t, nil
}

// readLink returns the target of a symbolic link, unless the link was replaced since info was read.
func readLink(name string, info fs.FileInfo) (string, error) {
	target, err := os.Readlink(name)
	if err != nil {
		return "", err
	}
	if now, err := os.Lstat(name); err != nil || !os.SameFile(info, now) || OwnerOf(now) != OwnerOf(info) {
		return "", fmt.Errorf("the symbolic link %s has changed while it was read", name)
	}
	return target, nil
}

// OpenRoot opens a directory in which r is going to write.
func (r Replacer) OpenRoot(dir string) (*os.Root, error) {
	t, dir, err := r.confine(dir)
	if err != nil {
		return nil, err
	}
	defer t.Close()
	return t.OpenRoot(dir)
}

// OpenParent follows the symbolic links to a file, which may be missing. It returns the file's directory, and its name there.
func (r Replacer) OpenParent(name string) (_ *os.Root, base string, _ error) {
	t, name, err := r.confine(name)
	if err != nil {
		return nil, "", err
	}
	defer t.Close()
	if t == (unconfined{}) {
		name = Resolve(name)
	}
	root, err := t.OpenRoot(filepath.Dir(name))
	return root, filepath.Base(name), err
}

// open opens an existing file.
func (r Replacer) open(name string, flag int) (*os.File, error) {
	t, name, err := r.confine(name)
	if err != nil {
		return nil, err
	}
	defer t.Close()
	return t.OpenFile(name, flag, 0)
}

// Touch creates an empty file that every user can read, unless the name exists.
func (r Replacer) Touch(name string) error {
	root, err := r.OpenRoot(filepath.Dir(name))
	if err != nil {
		return err
	}
	defer root.Close()
	f, err := root.OpenFile(filepath.Base(name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	switch {
	case os.IsExist(err):
		return nil
	case err != nil:
		return fmt.Errorf("%s: %w", root.Name(), err)
	}
	_ = f.Chmod(0o644) // despite the umask; a file system may have no modes
	return f.Close()
}

// Remove removes a file or symbolic link, if it exists.
func (r Replacer) Remove(name string) error {
	if _, err := os.Lstat(name); os.IsNotExist(err) {
		return nil
	}
	root, err := r.OpenRoot(filepath.Dir(name))
	if err != nil {
		return err
	}
	defer root.Close()
	if err := root.Remove(filepath.Base(name)); err != nil && !os.IsNotExist(err) {
		return fmt.Errorf("%s: %w", root.Name(), err)
	}
	return nil
}
