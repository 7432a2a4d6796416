package member

import (
	"errors"
	"io"
	"os"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// overlayFS is a file system whose changes are kept in memory: the one below it is only read.
// So the packages that open a log and a table can be used to look at them.
type overlayFS struct {
	vfs.FS  // the underlying file system, which is never modified
	changed *vfs.MemFS

	mu   sync.Mutex
	gone map[string]bool // what was removed from FS, with everything below it
}

func newOverlay(below vfs.FS) *overlayFS {
	return &overlayFS{FS: below, changed: vfs.NewMem(), gone: map[string]bool{}}
}

// hidden reports whether a name of the file system below was removed.
func (o *overlayFS) hidden(name string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for !o.gone[name] {
		parent := o.PathDir(name)
		if parent == name {
			return false
		}
		name = parent
	}
	return true
}

func (o *overlayFS) isChanged(name string) bool {
	_, err := o.changed.Stat(name)
	return err == nil
}

// holding returns the file system that contains a name, if any does.
func (o *overlayFS) holding(name string) vfs.FS {
	if o.isChanged(name) || o.hidden(name) {
		return o.changed
	}
	return o.FS
}

// copyUp copies a file to memory before it is changed.
func (o *overlayFS) copyUp(name string) error {
	if err := o.changed.MkdirAll(o.PathDir(name), 0o700); err != nil || o.holding(name) == o.changed {
		return err
	}
	from, err := o.FS.Open(name)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := o.changed.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = io.Copy(to, from)
	return errors.Join(err, to.Close())
}

func (o *overlayFS) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	return o.holding(name).Open(name, options...)
}

func (o *overlayFS) Stat(name string) (vfs.FileInfo, error) { return o.holding(name).Stat(name) }

func (o *overlayFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := o.changed.MkdirAll(o.PathDir(name), 0o700); err != nil {
		return nil, err
	}
	return o.changed.Create(name, category)
}

func (o *overlayFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, options ...vfs.OpenOption) (vfs.File, error) {
	if err := o.copyUp(name); err != nil {
		return nil, err
	}
	return o.changed.OpenReadWrite(name, category, options...)
}

func (o *overlayFS) ReuseForWrite(from, to string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := o.Remove(from); err != nil {
		return nil, err
	}
	return o.Create(to, category)
}

func (o *overlayFS) Link(from, to string) error {
	if err := errors.Join(o.copyUp(from), o.copyUp(to)); err != nil {
		return err
	}
	return o.changed.Link(from, to)
}

func (o *overlayFS) Rename(from, to string) error {
	if err := errors.Join(o.copyUp(from), o.changed.MkdirAll(o.PathDir(to), 0o700)); err != nil {
		return err
	}
	o.hide(from)
	return o.changed.Rename(from, to)
}

func (o *overlayFS) Remove(name string) error {
	if _, err := o.Stat(name); err != nil {
		return err
	}
	o.hide(name)
	if o.isChanged(name) {
		return o.changed.Remove(name)
	}
	return nil
}

func (o *overlayFS) RemoveAll(name string) error {
	o.hide(name)
	return o.changed.RemoveAll(name)
}

func (o *overlayFS) hide(name string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.gone[name] = true
}

func (o *overlayFS) MkdirAll(name string, mode os.FileMode) error {
	return o.changed.MkdirAll(name, mode)
}

func (o *overlayFS) OpenDir(name string) (vfs.File, error) {
	if err := o.changed.MkdirAll(name, 0o700); err != nil {
		return nil, err
	}
	return o.changed.OpenDir(name)
}

func (o *overlayFS) List(dir string) ([]string, error) {
	names, err := o.changed.List(dir)
	if o.hidden(dir) {
		return names, err
	}
	below, belowErr := o.FS.List(dir)
	if err != nil && belowErr != nil {
		return nil, belowErr
	}
	for _, name := range below {
		if !o.hidden(o.PathJoin(dir, name)) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// Lock does nothing: no other process sees the changes.
func (o *overlayFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

// GetDiskUsage is not supported: a directory may exist in memory only.
func (o *overlayFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{}, vfs.ErrUnsupported
}
