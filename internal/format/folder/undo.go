package folder

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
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

	"github.com/kvorum/kvorum/internal/base/durable"
)

// An Undo can take back the changes that a candidate has made to a directory or a file.
//
// The simple design writes the previous keys again. But keys do not have the mode or owner of a file that the candidate has
// deleted, the identity of a directory that a service watches, or a local file that the candidate has overwritten. And after a
// crash, the store may no longer have those keys. So the originals are kept in a hidden directory that only its owner can enter:
//
//   - Before a path first changes, a durable index records whether it existed.
//   - A file gets a hard link there, or else a copy. A directory is moved there instead of being removed.
//   - Restore removes the paths that did not exist, and moves the originals back. It can be repeated after a crash, because an
//     original that is no longer there has been restored.
type Undo struct {
	dir, name string // the hidden directory is name in dir
	file      string // in dir; "" for the whole directory

	openDir func() (*os.Root, error)
}

// A Trial identifies the candidate whose changes an Undo holds. The zero value is none.
type Trial struct {
	Folder  string `json:"folder"`
	History string `json:"history"`
	Release int64  `json:"release"`
}

const undoName, undoIndex = ".kvorum-undo", ".index"

// DirectoryUndo returns the Undo of a directory, which WriteWith fills.
func DirectoryUndo(r durable.Replacer, dir string) Undo {
	return Undo{dir: dir, name: undoName, openDir: func() (*os.Root, error) { return r.OpenRoot(dir) }}
}

// FileUndo returns the Undo of a single file, which SaveFile fills. It follows symbolic links.
func FileUndo(r durable.Replacer, name string) Undo {
	dir, file := filepath.Split(durable.Resolve(name))
	return Undo{dir: dir, name: "." + file + undoName, file: file, openDir: func() (*os.Root, error) {
		root, _, err := r.OpenParent(name)
		return root, err
	}}
}

// A journal is an open Undo. Its exported fields are the format of the index, which later versions must keep reading.
type journal struct {
	Trial Trial          `json:"trial"`
	Paths map[string]int `json:"paths"` // the number of each path's original; 0: it did not exist

	root *os.Root
	name string
}

// open returns a journal without a trial if there is no index.
func (u Undo) open(root *os.Root) (*journal, error) {
	j, index := &journal{root: root, name: u.name}, path.Join(u.name, undoIndex)
	text, err := root.ReadFile(index)
	if err == nil {
		err = json.Unmarshal(text, j)
	}
	if err != nil && !isAbsent(err) {
		return nil, fmt.Errorf("cannot read %s; delete it to give up the files that a candidate has replaced: %w", filepath.Join(u.dir, index), err)
	}
	return j, nil
}

// begin returns the journal of a trial, or nil for the zero trial.
func (u Undo) begin(root *os.Root, t Trial) (*journal, error) {
	if t == (Trial{}) {
		return nil, nil
	}
	j, err := u.open(root)
	if err != nil || (j.Trial == t && j.Paths != nil) {
		return j, err
	}
	j.Trial, j.Paths = t, map[string]int{}
	return j, j.discard()
}

func (u Undo) locked(do func(*os.Root) error) error {
	root, err := u.openDir()
	if err != nil {
		return err
	}
	defer root.Close()
	unlock, err := lock(root)
	if err != nil {
		return err
	}
	defer unlock()
	return do(root)
}

func (u Undo) withJournal(do func(*journal) error) error {
	if _, err := os.Lstat(filepath.Join(u.dir, u.name)); err != nil { // a write reports any other cause than its absence
		return nil
	}
	return u.locked(func(root *os.Root) error {
		j, err := u.open(root)
		if err != nil {
			return err
		}
		return do(j)
	})
}

// SaveFile must precede each replacement of the file by a candidate.
func (u Undo) SaveFile(t Trial) error {
	if t == (Trial{}) {
		return nil
	}
	return u.locked(func(root *os.Root) error {
		j, err := u.begin(root, t)
		if err != nil {
			return err
		}
		return j.save([]string{u.file})
	})
}

// Pending returns the trial that was neither restored nor discarded. It removes what a crash has left of any other.
func (u Undo) Pending() (t Trial, err error) {
	err = u.withJournal(func(j *journal) error {
		if t = j.Trial; t == (Trial{}) {
			return j.discard()
		}
		return nil
	})
	return t, err
}

// Discard makes the changes final.
func (u Undo) Discard() error { return u.withJournal((*journal).discard) }

// Restore takes the changes back. It reports whether that concerns any file of a service, also if it fails.
func (u Undo) Restore() (changed bool, err error) {
	err = u.withJournal(func(j *journal) error {
		paths := slices.Sorted(maps.Keys(j.Paths)) // a directory precedes its content
		changed = slices.ContainsFunc(paths, func(name string) bool { return name != StateFile && name != deletedFile })
		if s, _ := readState(j.root); u.file == "" && s.Files != nil { // without a state, nothing was staged
			removeStaged(j.root, strings.Split(*s.Files, "\n"))
		}
		for _, name := range slices.Backward(paths) {
			if err := j.clear(name); err != nil {
				return err
			}
		}
		for _, name := range paths {
			if err := j.putBack(name); err != nil {
				return fmt.Errorf("restoring %s: %w", filepath.Join(u.dir, name), err)
			}
		}
		if err := j.syncParents(paths); err != nil {
			return err
		}
		return j.discard()
	})
	return changed, err
}

func isAbsent(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

func (j *journal) original(number int) string { return fmt.Sprintf("%s/.%d", j.name, number) }

// save records the paths that are about to change for the first time. j may be nil.
func (j *journal) save(paths []string) error {
	if j == nil {
		return nil
	}
	if err := j.root.MkdirAll(j.name, 0o700); err != nil {
		return err
	}
	known := len(j.Paths)
	for _, name := range paths {
		if _, ok := j.Paths[name]; ok {
			continue
		}
		number := len(j.Paths) + 1
		switch err := j.keep(name, j.original(number)); {
		case isAbsent(err):
			number = 0
		case errors.Is(err, fs.ErrPermission): // the file of another user is written again from its key
		case err != nil:
			return fmt.Errorf("saving %s for a rollback: %w", filepath.Join(j.root.Name(), name), err)
		}
		j.Paths[name] = number
	}
	if len(j.Paths) == known {
		return nil
	}
	index := path.Join(j.name, undoIndex)
	if err := j.syncParents([]string{j.name, index}); err != nil {
		return err
	}
	text, _ := json.Marshal(j) // the names of files are valid text
	return replaceDurably(j.root, index, text)
}

// keep gives a file a second name. A directory stays where it is until setAside.
func (j *journal) keep(name, original string) error {
	_ = j.root.Remove(original) // a crash may have left one that the index does not name
	info, err := j.root.Lstat(name)
	if err != nil || info.IsDir() {
		return err
	}
	if j.root.Link(name, original) == nil || !info.Mode().IsRegular() {
		return nil
	}
	return j.copy(name, original) // it is on another file system, or that has no links
}

// copy creates a durable copy of a regular file, with as much of its metadata as the process may set.
func (j *journal) copy(from, to string) error {
	content, err := j.root.ReadFile(from)
	if err != nil {
		return err
	}
	staged, err := durable.Replacer{}.Stage(j.root, from, to, durable.Bytes(content))
	if err != nil {
		return err
	}
	return staged.Close(true)
}

// setAside moves an empty directory away if it is an original, and reports whether it has. j may be nil.
func (j *journal) setAside(dir string) bool {
	if j == nil || j.Paths[dir] == 0 {
		return false
	}
	original := j.original(j.Paths[dir])
	_, err := j.root.Lstat(original)
	return isAbsent(err) && j.root.Rename(dir, original) == nil
}

// clear removes what the candidate has put at a path, unless the original can replace it atomically. A directory stays if
// another program has put files there.
func (j *journal) clear(name string) error {
	now, err := j.root.Lstat(name)
	if err != nil {
		return nil
	}
	if number := j.Paths[name]; number != 0 {
		if original, err := j.root.Lstat(j.original(number)); err != nil || !(original.IsDir() || now.IsDir()) {
			return nil
		}
	}
	if err := j.root.Remove(name); !now.IsDir() {
		return err
	}
	return nil
}

// putBack moves the original of a path to its place, if it has one.
func (j *journal) putBack(name string) error {
	original := j.original(j.Paths[name])
	info, err := j.root.Lstat(original)
	if isAbsent(err) {
		return nil
	}
	if err := cmp.Or(err, j.root.MkdirAll(path.Dir(name), 0o755)); err != nil {
		return err
	}
	if info.Mode().IsRegular() { // a service may reload only files that are newer than its last ones
		_ = j.root.Chtimes(original, time.Time{}, time.Now())
	}
	switch err := j.root.Rename(original, name); {
	case info.IsDir() && errors.Is(err, fs.ErrExist): // clear has left a directory
		return nil
	case errors.Is(err, syscall.EXDEV), errors.Is(err, syscall.EBUSY):
		return j.copyBack(original, name)
	default:
		return err
	}
}

// copyBack restores a file that is a mount point, or lies below one.
func (j *journal) copyBack(original, name string) error {
	if _, err := j.root.Lstat(name); err == nil { // it has inherited the metadata
		content, err := j.root.ReadFile(original)
		if err != nil {
			return err
		}
		return replaceDurably(j.root, name, content)
	}
	temp := path.Join(path.Dir(name), stagedPrefix+rand.Text())
	if err := j.copy(original, temp); err != nil {
		return err
	}
	return j.root.Rename(temp, name)
}

// syncParents makes the names of some paths durable.
func (j *journal) syncParents(paths []string) error {
	for _, dir := range append(directoriesOf(paths), ".") {
		if err := durable.SyncDir(filepath.Join(j.root.Name(), dir)); err != nil && !isAbsent(err) {
			return err
		}
	}
	return nil
}

// discard removes the index first, because one that has lost some originals would restore only the others.
func (j *journal) discard() error {
	index := path.Join(j.name, undoIndex)
	err := j.root.Remove(index)
	if err == nil {
		err = j.syncParents([]string{index})
	}
	if err != nil && !isAbsent(err) {
		return err
	}
	return j.root.RemoveAll(j.name)
}
