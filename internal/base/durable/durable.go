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
	err := written
	if err == nil {
		err = temp.Sync()
	}
	if closeErr := temp.Close(); err == nil {
		err = closeErr
	}
	if err == nil {
		err = os.Rename(temp.Name(), name)
	}
	if err != nil {
		_ = os.Remove(temp.Name())
		return err
	}
	return SyncDir(filepath.Dir(name))
}

// SyncDir makes the names in a directory durable.
func SyncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
