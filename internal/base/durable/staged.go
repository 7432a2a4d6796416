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
	path := filepath.Join(root.Name(), name)
	var old *metadata
	if info, err := root.Lstat(name); err == nil {
		old = readMetadata(path, info)
	} else if former != nil {
		old = former.metadata(fs.ModePerm)
	}
	inherits := old != nil && old.mode.IsRegular()
	// The mode is never more permissive than the final one, because a process that opens the file can read it later.
	mode := fs.FileMode(0o644)
	if inherits || r.Mode != 0 {
		mode = 0o600
	}
	f, err := root.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return nil, fmt.Errorf("cannot create a temporary file in %s: %w", filepath.Dir(path), errors.Unwrap(err))
	}
	s := &Staged{replacer: r, root: root, name: name, temp: temp, file: f}
	if err = write(f); err == nil {
		err = r.setOwner(f) // before the mode gives a group any access
	}
	if err == nil && inherits {
		err = old.copyTo(f, r)
	}
	if err == nil {
		err = r.setMode(f)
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

func (r Replacer) setOwner(f *os.File) error {
	if r.UID == nil && r.GID == nil {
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
