package member

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// directory notices when the data directory of a running member is deleted, moved or replaced.
// Writes to open files would still succeed, but would be gone after a restart.
type directory struct {
	// Immutable. The files stay open, so that the system cannot reuse their inodes.
	folders []*os.File
	logDir  string

	segment *os.File // the newest log segment; owned by the caller of checkLog
}

func openDirectory(dataDir, tableDir, logDir string) (*directory, error) {
	d := &directory{logDir: logDir}
	for _, path := range []string{dataDir, tableDir, logDir} {
		f, err := os.Open(path)
		if err != nil {
			d.close()
			return nil, err
		}
		d.folders = append(d.folders, f)
	}
	return d, d.checkLog()
}

func (d *directory) close() {
	for _, f := range append(d.folders, d.segment) {
		_ = f.Close() // it was only read, and segment may be nil
	}
}

// checkName returns an error if the name of an open file no longer refers to it. Other failures
// are left to the code that writes.
func checkName(f *os.File) error {
	named, err := os.Stat(f.Name())
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return fmt.Errorf("%s was deleted or moved", f.Name())
	}
	if open, openErr := f.Stat(); err == nil && openErr == nil && !os.SameFile(open, named) {
		return fmt.Errorf("%s was replaced", f.Name())
	}
	return nil
}

// checkFolders returns an error if a directory was deleted, moved or replaced. It is safe for concurrent use.
func (d *directory) checkFolders() error {
	for _, f := range d.folders {
		if err := checkName(f); err != nil {
			return err
		}
	}
	return nil
}

// checkLog returns an error if the segment that is being written is gone. The log releases a
// segment only after it has created a later one.
func (d *directory) checkLog() error {
	var gone error
	if d.segment != nil {
		gone = checkName(d.segment) // check before listing, so that the listing has the successor of a released segment
	}
	entries, err := os.ReadDir(d.logDir)
	if err != nil {
		return nil // for example too many open files; checkFolders notices a missing directory
	}
	newest := ""
	for _, e := range entries {
		if filepath.Ext(e.Name()) == ".wal" {
			newest = max(newest, filepath.Join(d.logDir, e.Name()))
		}
	}
	if d.segment != nil && newest <= d.segment.Name() {
		return gone
	}
	if f, err := os.Open(newest); err == nil {
		_ = d.segment.Close()
		d.segment = f
	}
	return nil
}

// guardedFS fails all calls that take a name once the data directory is lost. The name may belong
// to a directory that has replaced it, which must be neither changed nor read.
type guardedFS struct {
	vfs.FS
	check func() error
}

func (g guardedFS) do(change func() error) error {
	if err := g.check(); err != nil {
		return err
	}
	return change()
}

func (g guardedFS) file(open func() (vfs.File, error)) (vfs.File, error) {
	if err := g.check(); err != nil {
		return nil, err
	}
	return open()
}

func (g guardedFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	return g.file(func() (vfs.File, error) { return g.FS.Open(name, o...) })
}

func (g guardedFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return g.file(func() (vfs.File, error) { return g.FS.Create(name, c) })
}

func (g guardedFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	return g.file(func() (vfs.File, error) { return g.FS.OpenReadWrite(name, c, o...) })
}

func (g guardedFS) Rename(from, to string) error {
	return g.do(func() error { return g.FS.Rename(from, to) })
}

func (g guardedFS) Remove(name string) error {
	return g.do(func() error { return g.FS.Remove(name) })
}

func (g guardedFS) RemoveAll(name string) error {
	return g.do(func() error { return g.FS.RemoveAll(name) })
}

func (g guardedFS) MkdirAll(name string, mode os.FileMode) error {
	return g.do(func() error { return g.FS.MkdirAll(name, mode) })
}
