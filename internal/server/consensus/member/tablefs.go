package member

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// tableFS is the file system of the table's storage engine. It corrects two
// properties of the engine that would lose data:
//
// The engine names its valid manifest in the name of a file that begins with
// "marker.". It creates the new manifest, then the new marker, removes the old
// marker, and only then syncs the directory. A power loss may keep any of these
// changes without the others: a marker without its manifest, or no marker at all.
// So tableFS syncs the directory before a marker is created or removed.
//
// After a failed write the engine retries, panics or continues. But a disk that
// has failed once cannot be trusted with the next write, so the first failure
// ends the member.
//
// It also buffers files of rows, see rowsFile.
type tableFS struct {
	vfs.FS
	failed tableFailure
}

// tableFailure receives the first failure of the table that no caller can return.
type tableFailure chan error // capacity 1

// report ends the member. It never returns, so that the engine does not continue.
func (f tableFailure) report(err error) {
	select {
	case f <- err:
	default: // only the first failure matters
	}
	select {}
}

// run returns the result of do, or the failure of the table, which may block do for ever.
func (f tableFailure) run(do func() error) error {
	done := make(chan error, 1)
	go func() { done <- do() }()
	select {
	case err := <-done:
		return err
	case err := <-f:
		return err
	}
}

// check returns err if the engine can handle it, and otherwise ends the member.
func (fs tableFS) check(err error) error {
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		fs.failed.report(fmt.Errorf("write the storage engine's files: %w", err))
	}
	return err
}

func (fs tableFS) file(f vfs.File, err error) (vfs.File, error) {
	if fs.check(err) != nil {
		return nil, err
	}
	return tableFile{f, fs}, nil
}

// syncDir syncs the directory that contains name if name is a marker file, and otherwise does nothing.
func (fs tableFS) syncDir(name string) error {
	if !strings.HasPrefix(fs.PathBase(name), "marker.") {
		return nil
	}
	dir, err := fs.FS.OpenDir(fs.PathDir(name))
	if err == nil {
		err = errors.Join(dir.Sync(), dir.Close())
	}
	if err != nil {
		return fmt.Errorf("sync folder %s: %w", fs.PathDir(name), err)
	}
	return nil
}

func (fs tableFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	fs.check(fs.syncDir(name))
	f, err := fs.file(fs.FS.Create(name, category))
	if err != nil || !strings.HasSuffix(name, ".sst") {
		return f, err
	}
	return &rowsFile{f, bufio.NewWriterSize(f, 128<<10)}, nil
}

func (fs tableFS) Remove(name string) error {
	fs.check(fs.syncDir(name))
	return fs.check(fs.FS.Remove(name))
}

func (fs tableFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	return fs.file(fs.FS.OpenReadWrite(name, category, o...))
}

func (fs tableFS) ReuseForWrite(from, to string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return fs.file(fs.FS.ReuseForWrite(from, to, category))
}

func (fs tableFS) OpenDir(name string) (vfs.File, error) { return fs.file(fs.FS.OpenDir(name)) }
func (fs tableFS) Link(from, to string) error            { return fs.check(fs.FS.Link(from, to)) }
func (fs tableFS) Rename(from, to string) error          { return fs.check(fs.FS.Rename(from, to)) }
func (fs tableFS) RemoveAll(name string) error           { return fs.check(fs.FS.RemoveAll(name)) }
func (fs tableFS) MkdirAll(name string, perm os.FileMode) error {
	return fs.check(fs.FS.MkdirAll(name, perm))
}

// Unwrap returns the underlying file system, which the engine needs for some calls.
func (fs tableFS) Unwrap() vfs.FS { return fs.FS }

type tableFile struct {
	vfs.File
	fs tableFS
}

func (f tableFile) Write(b []byte) (int, error) {
	n, err := f.File.Write(b)
	return n, f.fs.check(err)
}

func (f tableFile) WriteAt(b []byte, offset int64) (int, error) {
	n, err := f.File.WriteAt(b, offset)
	return n, f.fs.check(err)
}

func (f tableFile) SyncTo(length int64) (bool, error) {
	full, err := f.File.SyncTo(length)
	return full, f.fs.check(err)
}

func (f tableFile) Sync() error     { return f.fs.check(f.File.Sync()) }
func (f tableFile) SyncData() error { return f.fs.check(f.File.SyncData()) }

// rowsFile buffers the writes to an sstable. The engine writes 4 KiB at a time, which costs Linux several times more
// CPU than large writes: buffering saves a fifth of the CPU time of 10 KiB puts. The file is not read before it is
// synced and closed.
type rowsFile struct {
	vfs.File
	buffer *bufio.Writer
}

func (f *rowsFile) Write(b []byte) (int, error) { return f.buffer.Write(b) }

// SyncTo does not flush the buffer, and so never reports a full sync. The engine calls Sync when the file is complete.
func (f *rowsFile) SyncTo(length int64) (full bool, err error) {
	_, err = f.File.SyncTo(length)
	return false, err
}

func (f *rowsFile) Sync() error     { return errors.Join(f.buffer.Flush(), f.File.Sync()) }
func (f *rowsFile) SyncData() error { return errors.Join(f.buffer.Flush(), f.File.SyncData()) }
func (f *rowsFile) Close() error    { return errors.Join(f.buffer.Flush(), f.File.Close()) }
