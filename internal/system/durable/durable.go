// Package durable replaces files so that a crash of the machine leaves the old content or the
// new one, never a part and never nothing.
//
// WriteFile is for the program's own files. Replace and ReplaceIn are its last step, for callers that need a temporary
// file with a known name. A Replacer is for files that belong to users, of which only the content may change.
package durable

import (
	"errors"
	"os"
	"path/filepath"
)

// WriteFile replaces a file by one that write fills and that only its owner may read. The temporary file is named
// NAME.RANDOM followed by tempSuffix, so concurrent calls for one name do not interfere.
func WriteFile(name, tempSuffix string, write func(*os.File) error) error {
	temp, err := os.CreateTemp(filepath.Dir(name), filepath.Base(name)+".*"+tempSuffix)
	if err != nil {
		return err
	}
	return Replace(temp, name, write(temp))
}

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
