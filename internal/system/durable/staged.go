package durable

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// Staged is a temporary file that is about to replace another one. Call Close and Rename, or Discard.
type Staged struct {
	replacer   Replacer
	root       *os.Root
	name, temp string
	file       *os.File
	warning    string // what the rename loses
	renamed    bool
}

// Stage creates the file temp as the replacement of the file name. Both lie below root. A symbolic link is replaced,
// not followed.
func (r Replacer) Stage(root *os.Root, name, temp string, write func(io.Writer) error) (*Staged, error) {
	return r.StageWith(root, name, temp, nil, write)
}

// StageWith is Stage for a file that had some access before it was deleted. former may be nil, and is ignored if the file exists.
func (r Replacer) StageWith(root *os.Root, name, temp string, former *Access, write func(io.Writer) error) (*Staged, error) {
	var old *metadata
	if info, err := root.Lstat(name); err == nil {
		old = readMetadata(filepath.Join(root.Name(), name), info)
	} else if former != nil {
		old = former.metadata(fs.ModePerm)
	}
	return r.stage(root, name, temp, old, write)
}

// stage is Stage for a file with some metadata, which may be nil.
func (r Replacer) stage(root *os.Root, name, temp string, old *metadata, write func(io.Writer) error) (*Staged, error) {
	if !old.isRegular() {
		r.Mode = cmp.Or(r.Mode, r.NewMode)
	}
	path := filepath.Join(root.Name(), name)
	f, err := r.create(root, temp, old)
	if err != nil {
		return nil, fmt.Errorf("cannot create a temporary file in %s: %w", filepath.Dir(path), errors.Unwrap(err))
	}
	s := &Staged{replacer: r, root: root, name: name, temp: temp, file: f}
	if err = write(f); err == nil {
		err = r.setAccess(f, old) // even if create has, because a write clears the setuid bit
	}
	if err != nil {
		s.Discard()
		return nil, err
	}
	if old != nil {
		s.warning = old.losses(path, f, r)
	}
	return s, nil
}

// create creates the temporary file for one with some metadata, which may be nil.
//
// Its access must never exceed the final one, because a process that opens the file can read it later. It should not be less
// either, or a service that reads all files of the directory fails. So where the system allows it, a file with a custom access
// gets that before its name.
func (r Replacer) create(root *os.Root, temp string, old *metadata) (*os.File, error) {
	mode := fs.FileMode(0o644)
	if r.Mode != 0 || (old.isRegular() && (old.mode&0o044 != 0o044 || old.attributes[aclAttribute] != nil)) {
		mode = 0o600
	}
	if mode == 0o600 || r.setsOwner() {
		if f := createPrepared(root, temp, mode, func(f *os.File) error { return r.setAccess(f, old) }); f != nil {
			return f, nil
		}
	}
	return root.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
}

func (r Replacer) setAccess(f *os.File, old *metadata) error {
	err := r.setOwner(f) // before the mode gives a group any access
	if err == nil && old.isRegular() {
		err = old.copyTo(f, r)
	}
	if err != nil {
		return err
	}
	return r.setMode(f)
}

func (r Replacer) setsOwner() bool { return r.UID != nil || r.GID != nil }

func (r Replacer) setOwner(f *os.File) error {
	if !r.setsOwner() {
		return nil
	}
	unchanged := -1
	return f.Chown(*cmp.Or(r.UID, &unchanged), *cmp.Or(r.GID, &unchanged))
}

func (r Replacer) setMode(f *os.File) error {
	if r.Mode == 0 {
		return nil
	}
	return f.Chmod(r.Mode)
}

// Close closes the temporary file. Without sync, the caller must sync the file system before Rename.
func (s *Staged) Close(sync bool) (err error) {
	if sync {
		err = s.file.Sync()
	}
	return errors.Join(err, s.file.Close())
}

// Rename replaces the file atomically. The caller syncs the directory. A mount point, such as a file that is mounted
// into a container, cannot be replaced and is overwritten instead.
func (s *Staged) Rename() error {
	err := s.root.Rename(s.temp, s.name)
	if errors.Is(err, syscall.EBUSY) {
		defer s.Discard()
		return s.overwrite()
	}
	if s.renamed = err == nil; s.renamed && s.warning != "" && s.replacer.Warn != nil {
		s.replacer.Warn(s.warning)
	}
	return err
}

func (s *Staged) overwrite() error {
	from, err := s.root.Open(s.temp)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := s.root.OpenFile(s.name, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer to.Close() // Sync reports the errors of writes
	info, err := to.Stat()
	if err == nil && !s.replacer.Matches(info) {
		err = cmp.Or(s.replacer.setOwner(to), s.replacer.setMode(to))
	}
	if err != nil {
		return err
	}
	size, err := io.Copy(to, from)
	if err != nil {
		return err
	}
	return cmp.Or(to.Truncate(size), to.Sync())
}

// Discard removes the temporary file, unless it was renamed. Errors are ignored, because the file is harmless.
func (s *Staged) Discard() {
	if !s.renamed {
		s.file.Close()
		_ = s.root.Remove(s.temp)
	}
}
