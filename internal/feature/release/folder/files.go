package folder

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/system/durable"
	"github.com/kvorum/kvorum/internal/system/fileio"
)

// ErrForeign is returned if a directory has files that Write has not made, or is the copy of another folder.
var ErrForeign = errors.New("the directory contains files that are not a copy of a folder: choose an empty one")

// ErrNoKeys is returned if a folder without keys would delete all files of an earlier copy.
var ErrNoKeys = errors.New("the folder has no keys, and the directory has files of an earlier copy")

// otherFolder is an ErrForeign that names the folder of which the directory is a copy.
type otherFolder struct{ prefix string }

func (e otherFolder) Error() string {
	return fmt.Sprintf("the directory is a copy of the folder %q: choose another one", e.prefix)
}

func (otherFolder) Is(err error) bool { return err == ErrForeign }

// Changes counts what Write has changed in a directory.
type Changes struct{ Written, Deleted int }

// Write makes the files below dir match the folder. It leaves matching files alone, replaces others atomically, and
// deletes files of an earlier Write whose keys are gone. last, if not nil, is the folder that the previous call
// wrote: a file is then read only if it or its key has changed since. If a key is too long for a file name, Write
// changes nothing and returns a *LongNames.
func Write(dir string, f Folder, last *Folder) (Changes, error) {
	return WriteWith(WriteOptions{}, dir, f, last)
}

// WriteOptions are the options of WriteWith.
type WriteOptions struct {
	Replacer durable.Replacer // for the mode, the owner and warnings
	Source   lineage.Source   // of the files in the directory; it decides whether a folder without keys deletes them
	Trial    Trial            // unless it is zero, Undo can take the changes back
	Undo     Undo             // of the directory

	RemembersAccess bool // a deleted file that returns gets its former mode and owner; see deletedFile
}

// WriteWith is Write with options.
func WriteWith(o WriteOptions, dir string, f Folder, last *Folder) (c Changes, err error) {
	files, err := f.files()
	if err != nil {
		return c, err
	}
	if err := o.Replacer.MkdirAll(dir); err != nil {
		return c, err
	}
	root, err := o.Replacer.OpenRoot(dir)
	if err != nil {
		return c, err
	}
	defer root.Close()
	unlock, err := lock(root)
	if err != nil {
		return c, fmt.Errorf("%s: %w", dir, err)
	}
	defer unlock()

	s, err := readState(root)
	first := errors.Is(err, fs.ErrNotExist)
	if err != nil && !first {
		return c, fmt.Errorf("%s: %w", dir, err)
	}
	old, err := earlierFiles(root, s, first, f, last, o.Source)
	if err != nil {
		return c, fmt.Errorf("%s: %w", dir, err)
	}
	if first || s.Incomplete {
		removeStaged(root, old)
	}
	var since time.Time // when the last call ended; zero makes this one read all files
	if info, err := root.Stat(StateFile); err == nil {
		since = info.ModTime()
	}
	written := map[string]string{}
	if last != nil && !first && !s.Incomplete && s.Revision == last.Revision { // no other command has written to it
		written, _ = last.files() // no error: they were written
	}
	wanted := make(map[string]bool, len(files))
	for _, file := range files {
		wanted[file] = true
	}
	mine := slices.Sorted(maps.Keys(wanted))
	obsolete := slices.DeleteFunc(slices.Clone(old), func(file string) bool { return wanted[file] })

	undo, err := o.Undo.begin(root, o.Trial)
	defer undo.close()
	if err == nil {
		err = undo.save(slices.Concat([]string{StateFile}, directoriesOf(obsolete), obsolete))
	}
	if err != nil {
		return c, err
	}

	// Until all files are written, the state file marks the copy as incomplete, and lists all files that it may have.
	marked := false
	mark := func() error {
		if marked {
			return nil
		}
		marked = true
		all := slices.Concat(old, mine)
		slices.Sort(all)
		return writeState(o.Replacer, root, f, slices.Compact(all), true)
	}
	if first {
		if err := mark(); err != nil {
			return c, err
		}
	}
	if err := checkCase(root, mine); err != nil {
		return c, err
	}
	b := batch{root: root, replacer: o.Replacer, each: !canSyncFiles}
	defer b.discard()
	if o.RemembersAccess {
		if err := b.rememberAccess(undo, append(directoriesOf(obsolete), obsolete...)); err != nil {
			return c, err
		}
	}
	for _, file := range obsolete {
		if err := mark(); err != nil {
			return c, err
		}
		if err := root.Remove(file); err == nil {
			c.Deleted++
		} else if !errors.Is(err, fs.ErrNotExist) {
			return c, err
		}
	}
	removeEmpty(root, undo, obsolete, mine)
	outdated := slices.DeleteFunc(f.Names(), func(key string) bool {
		file, value := files[key], f.Keys[key].Value
		isKnown := written[key] == file && bytes.Equal(last.Keys[key].Value, value) && untouched(root, file, len(value), since)
		return isKnown || b.holds(file, value)
	})
	if len(outdated) > 0 {
		if err := mark(); err != nil {
			return c, err
		}
		if c.Written, err = b.replace(undo, f, outdated, files); err != nil {
			return c, err
		}
	}
	if marked || s.Incomplete { // the files must be durable before the state says that they are complete
		if err := syncFiles(root); err != nil {
			return c, err
		}
	}
	return c, writeState(o.Replacer, root, f, mine, false)
}

// replace writes the files of some keys, and returns how many it has written.
func (b *batch) replace(undo *journal, f Folder, keys []string, files map[string]string) (int, error) {
	paths := make([]string, len(keys))
	for i, key := range keys {
		paths[i] = files[key]
	}
	if err := undo.save(directoriesOf(paths)); err != nil {
		return 0, err
	}
	if err := b.recreateDirectories(directoriesOf(paths)); err != nil {
		return 0, err
	}
	for _, key := range keys {
		if err := b.stage(files[key], f.Keys[key].Value); err != nil {
			return 0, fmt.Errorf("the file for key %q: %w", key, err)
		}
	}
	if err := undo.save(paths); err != nil { // after stage, which would warn of the new hard links
		return 0, err
	}
	return b.commit()
}

// Missing reports whether a file that Write has made for the folder no longer exists.
func Missing(dir string, f Folder) bool {
	files, _ := f.files() // no error: they were written
	for _, file := range files {
		if _, err := os.Lstat(filepath.Join(dir, file)); errors.Is(err, fs.ErrNotExist) {
			return true
		}
	}
	return false
}

// earlierFiles returns the files that earlier calls of Write have made, or an error if f must not replace them. first means
// that the directory has no state.
func earlierFiles(root *os.Root, s state, first bool, f Folder, last *Folder, source lineage.Source) (files []string, err error) {
	stateLost := first || s.isLost()
	switch {
	case last != nil && stateLost: // the state was deleted or emptied
		written, _ := last.files()
		files = slices.Collect(maps.Values(written))
	case first:
		if files, _, err = filesBelow(root, f.Dotfiles); err == nil && len(files) > 0 {
			err = ErrForeign
		}
	case s.Of != nil && s.Prefix != f.Prefix:
		err = otherFolder{s.Prefix}
	case s.Files != nil:
		files = strings.FieldsFunc(*s.Files, func(r rune) bool { return r == '\n' })
	default: // written by an earlier version, which owned the whole directory
		files, _, err = filesBelow(root, false)
	}
	exists := func(file string) bool {
		_, err := root.Lstat(file)
		return err == nil
	}
	gap := lineage.Gap{Missing: lineage.Overlap{Stored: len(f.Keys)}.IsMissing() && slices.ContainsFunc(files, exists), Source: source}
	if err == nil && gap.Decide() != lineage.Apply {
		err = ErrNoKeys
	}
	return files, err
}

// removeEmpty removes the directories that the deletion of some files has emptied, unless a wanted file needs them.
func removeEmpty(root *os.Root, undo *journal, deleted, wanted []string) {
	if len(deleted) == 0 {
		return
	}
	needed := directoriesOf(wanted)
	for _, dir := range slices.Backward(directoriesOf(deleted)) {
		_, isNeeded := slices.BinarySearch(needed, dir)
		if !isNeeded && isEmpty(root, dir) && !undo.setAside(dir) {
			_ = root.Remove(dir) // an empty directory is harmless
		}
	}
}

func isEmpty(root *os.Root, dir string) bool {
	entries, err := fs.ReadDir(root.FS(), dir)
	return err == nil && len(entries) == 0
}

// directoriesOf returns the directories above some files, sorted, so that each precedes those in it.
func directoriesOf(files []string) []string {
	all := map[string]bool{}
	for _, file := range files {
		for dir := path.Dir(file); dir != "." && !all[dir]; dir = path.Dir(dir) {
			all[dir] = true
		}
	}
	return slices.Sorted(maps.Keys(all))
}

// filesBelow returns the files below a directory, and the files and directories that it skips, except those of Git and kvorum.
func filesBelow(root *os.Root, dotfiles bool) (files, skipped []string, err error) {
	err = fs.WalkDir(root.FS(), ".", func(file string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case file == ".":
		case isSkipped(entry.Name(), dotfiles):
			if !isBookkeeping(entry.Name()) {
				skipped = append(skipped, file)
			}
			if entry.IsDir() {
				return fs.SkipDir
			}
		case !entry.IsDir():
			files = append(files, file)
		}
		return nil
	})
	return files, skipped, err
}

// readFiles returns the folder of which the files below dir are a copy, as they are now, and what filesBelow skips.
func readFiles(dir string, dotfiles bool) (f Folder, skipped []string, err error) {
	f = Folder{Keys: map[string]Entry{}}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return f, nil, err
	}
	defer root.Close()
	files, skipped, err := filesBelow(root, dotfiles)
	if err != nil {
		return f, nil, err
	}
	s, err := readState(root)
	if err == nil && s.Incomplete {
		err = errIncomplete
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return f, nil, err
	}
	f.Revision, f.History, f.Prefix = s.Revision, s.History, s.Prefix
	slices.Sort(files)
	if err := checkReadable(root, files); err != nil {
		return f, nil, err
	}
	for _, file := range files {
		key, err := keyOf(file)
		if err != nil {
			return f, nil, err
		}
		value, err := root.ReadFile(file)
		if err != nil {
			return f, nil, err
		}
		e := s.Keys[key]
		e.Value = value
		if err := f.add(key, e); err != nil {
			return f, nil, err
		}
	}
	return f, skipped, nil
}

// checkReadable returns an error unless some files are regular, and within the limits. A link counts if it leads to a file in the
// directory, as in the volumes of Kubernetes.
func checkReadable(root *os.Root, files []string) error {
	total := int64(0)
	for _, file := range files {
		info, err := root.Stat(file)
		if err != nil {
			return err
		}
		if !info.Mode().IsRegular() { // a read from a pipe may wait forever
			return fmt.Errorf("%s is not a regular file", file)
		}
		if err := fileio.CheckSize(info.Size(), fileBytesMax); err != nil {
			return fmt.Errorf("%s: %w for a file; move it out of the directory", file, err)
		}
		total += info.Size()
	}
	if err := fileio.CheckSize(total, InputBytesMax); err != nil {
		return fmt.Errorf("%w; apply it in parts", err)
	}
	return nil
}
