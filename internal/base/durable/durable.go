// Package durable replaces files so that a crash of the machine leaves the old content or the
// new one, never a part and never nothing.
//
// For the program's own files, the caller of Replace writes the new content to a temporary file
// in the same directory, since it knows who else may write there, and who removes what a crash
// leaves. A Replacer is for files that belong to users, of which only the content may change.
package durable

import (
	"errors"
	"os"
	"path/filepath"
)

// Replace gives a temporary file its final name, and closes it. written is the error of writing
// its content, or nil. After that error, which is returned unchanged, or another one, the
// temporary file is removed. Only if the last step fails, which syncs the directory, the new
// file remains under its name, although a crash may bring back the old one.
func Replace(temp *os.File, name string, written error) error {
	return ReplaceIn(system{}, temp, temp.Name(), name, written)
}

// File is an open file or directory of an FS.
type File interface {
	Sync() error
	Close() error
}

// FS is the part of a file system that ReplaceIn needs. Pebble's vfs.FS implements it.
type FS[F File] interface {
	Rename(from, to string) error
	Remove(name string) error
	OpenDir(name string) (F, error)
	PathDir(name string) string
}

type system struct{}

func (system) Rename(from, to string) error          { return os.Rename(from, to) }
func (system) Remove(name string) error              { return os.Remove(name) }
func (system) OpenDir(name string) (*os.File, error) { return os.Open(name) }
func (system) PathDir(name string) string            { return filepath.Dir(name) }

// ReplaceIn is Replace in another file system, such as one that simulates power losses.
func ReplaceIn[F File](fs FS[F], temp F, tempName, name string, written error) error {
	err := written
	if err == nil {
		err = temp.Sync()
	}
	if closeErr := temp.Close(); err == nil {
		err = closeErr
	}
	if err == nil {
		err = fs.Rename(tempName, name)
	}
	if err != nil {
		_ = fs.Remove(tempName)
		return err
	}
	return syncDirIn(fs, fs.PathDir(name))
}

// SyncDir makes the names in a directory durable.
func SyncDir(path string) error { return syncDirIn(system{}, path) }

func syncDirIn[F File](fs FS[F], path string) error {
	dir, err := fs.OpenDir(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
