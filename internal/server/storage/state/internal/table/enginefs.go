package table

import (
	"errors"
	"io/fs"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/server/storage/rowfile"
)

// engineFS is the file system that Pebble uses. It is used as a pointer, because Pebble compares it.
type engineFS struct{ FS }

// Open reads ahead for Pebble's compactions and long scans, each of which opens a file again for sequential reads.
func (e *engineFS) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	file, err := e.FS.Open(name, options...)
	if err != nil || !slices.Contains(options, vfs.SequentialReadsOption) {
		return file, err
	}
	return rowfile.ReadAhead(file), nil
}

// Link renames the file of a bulkBatch. Pebble ingests it by linking it and removing the old name, but not all file
// systems have hard links.
func (e *engineFS) Link(from, to string) error {
	if e.PathBase(from) == bulkFile {
		return e.Rename(from, to)
	}
	return e.FS.Link(from, to)
}

func (e *engineFS) Remove(name string) error {
	err := e.FS.Remove(name)
	if errors.Is(err, fs.ErrNotExist) && e.PathBase(name) == bulkFile {
		return nil
	}
	return err
}
