package folder

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/kvorum/kvorum/internal/system/durable"
)

// restore puts the originals back durably.
func (j *journal) restore() error {
	paths := slices.Sorted(maps.Keys(j.Paths)) // a directory precedes its content
	removeStaged(j.root, paths)
	if s, _ := readState(j.root); j.undo.file == "" && s.Files != nil { // a file is staged before it is saved
		removeStaged(j.root, strings.Split(*s.Files, "\n"))
	}
	for _, name := range slices.Backward(paths) {
		if err := j.clear(name); err != nil {
			return err
		}
	}
	copies := batch{root: j.root, each: !canSyncFiles || j.undo.file != ""}
	defer copies.discard()
	for _, name := range paths {
		if err := j.putBack(name, &copies); err != nil {
			return fmt.Errorf("restoring %s: %w", j.at(name), err)
		}
	}
	if _, err := copies.commit(); err != nil {
		return err
	}
	for _, dir := range append(directoriesOf(paths), ".") {
		if err := durable.SyncDir(filepath.Join(j.root.Name(), dir)); err != nil && !isAbsent(err) {
			return err
		}
	}
	return nil
}

// clear removes what the candidate has put at a path, unless the original can replace it atomically. A directory stays if
// another program has put files there.
func (j *journal) clear(name string) error {
	now, err := j.root.Lstat(name)
	if err != nil {
		return nil
	}
	stored, c := j.stored(name), j.Copies[name]
	switch {
	case j.Paths[name] == 0:
	case stored != nil && (stored.IsDir() || now.IsDir()):
	case stored == nil && c != nil && c.Mode.IsDir() != now.IsDir():
	default:
		return nil
	}
	if err := j.root.Remove(name); !now.IsDir() {
		return err
	}
	return nil
}

// putBack restores the original of a path, if it has one. It adds the copy of a regular file to a batch.
func (j *journal) putBack(name string, copies *batch) (err error) {
	stored, c := j.stored(name), j.Copies[name]
	if (stored == nil && c == nil) || j.isUnchanged(name, stored, c) {
		return nil
	}
	if err := j.root.MkdirAll(path.Dir(name), 0o755); err != nil {
		return err
	}
	if stored != nil {
		if c, err = j.moveBack(name, stored); c == nil {
			return err
		}
	}
	switch c.Mode.Type() {
	case fs.ModeDir:
		return c.Mkdir(j.at(name))
	case fs.ModeSymlink:
		return c.Symlink(j.at(name), stagedName(name))
	}
	return copies.add(c.Stage(j.at(name), stagedName(name)))
}

// isUnchanged reports whether a path still has its original. The candidate may have failed because the path cannot be changed,
// which must not fail the rollback too.
func (j *journal) isUnchanged(name string, stored fs.FileInfo, c *durable.Copy) bool {
	now, err := j.root.Lstat(name)
	switch {
	case err != nil:
		return false
	case stored != nil:
		return os.SameFile(stored, now)
	}
	return c.IsAt(j.at(name), now)
}

// moveBack moves a stored original to its path. If a mount prevents that, it returns a copy.
func (j *journal) moveBack(name string, stored fs.FileInfo) (*durable.Copy, error) {
	original, _ := j.original(name)
	if stored.Mode().IsRegular() { // a service may reload only files that are newer than its last ones
		_ = original.Root.Chtimes(original.Name, time.Time{}, time.Now())
	}
	switch err := original.Rename(j.at(name)); {
	case stored.IsDir() && errors.Is(err, fs.ErrExist): // clear has left a directory
		return nil, nil
	case errors.Is(err, syscall.EXDEV), errors.Is(err, syscall.EBUSY):
		return original.Copy()
	default:
		return nil, err
	}
}
