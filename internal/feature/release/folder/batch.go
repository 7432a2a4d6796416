package folder

import (
	"bytes"
	"crypto/rand"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/system/durable"
)

// stagedPrefix begins the names of the temporary files of a batch.
const stagedPrefix = ".kvorum-staged-"

// A batch replaces files in a locked directory. It writes temporary files, syncs them, and only then renames them:
// a file system may persist a rename before the content, which leaves an empty file after a power loss.
type batch struct {
	root     *os.Root
	replacer durable.Replacer
	each     bool                         // sync each file when it is written, instead of the whole file system
	former   map[keyPlace]*durable.Access // see deletedFile
	staged   []*durable.Staged
}

// holds reports whether a file already has some content, and the mode and owner of the batch.
func (b *batch) holds(file string, content []byte) bool {
	old, err := b.root.Lstat(file)
	if err != nil || !old.Mode().IsRegular() || old.Size() != int64(len(content)) || !b.replacer.Matches(old) {
		return false
	}
	now, err := b.root.ReadFile(file)
	return err == nil && bytes.Equal(now, content)
}

// stage prepares the replacement of a file, and creates the directories above it.
func (b *batch) stage(file string, content []byte) error {
	if err := b.replacer.MkdirAllIn(b.root, path.Dir(file)); err != nil {
		return err
	}
	return b.add(b.replacer.StageWith(b.root, file, stagedName(file), b.former[placeOf(file)], durable.Bytes(content)))
}

// stagedName returns a name for the temporary file that replaces another one.
func stagedName(file string) string { return path.Join(path.Dir(file), stagedPrefix+rand.Text()) }

// add takes the result of staging a file.
func (b *batch) add(s *durable.Staged, err error) error {
	if err != nil {
		return err
	}
	b.staged = append(b.staged, s)
	return s.Close(b.each)
}

// commit renames the staged files, and returns how many it has renamed. The caller syncs the new names.
func (b *batch) commit() (n int, err error) {
	if len(b.staged) > 0 && !b.each {
		if err := syncFiles(b.root); err != nil {
			return 0, err
		}
	}
	for ; len(b.staged) > 0; b.staged = b.staged[1:] {
		if err := b.staged[0].Rename(); err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

// discard removes the staged files that were not renamed. removeStaged finds those that it cannot remove.
func (b *batch) discard() {
	for _, s := range b.staged {
		s.Discard()
	}
}

// replaceDurably replaces one file. The change is durable when it returns.
func replaceDurably(r durable.Replacer, root *os.Root, file string, content []byte) error {
	b := batch{root: root, replacer: r, each: true}
	defer b.discard()
	if b.holds(file, content) {
		return nil
	}
	if err := b.stage(file, content); err != nil {
		return err
	}
	if _, err := b.commit(); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Join(root.Name(), path.Dir(file)))
}

// WriteNote replaces a hidden file beside StateFile, unless it already has the content. r is that of the directory's
// other files; its mode and owner do not apply.
func WriteNote(r durable.Replacer, dir, name string, content []byte) error {
	root, err := r.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	return replaceDurably(r.ForNotes(), root, name, content)
}

// removeStaged removes the temporary files that an interrupted batch has left beside the given files. They are
// harmless, so errors are ignored.
func removeStaged(root *os.Root, files []string) {
	directories := map[string]bool{".": true}
	for _, file := range files {
		directories[path.Dir(file)] = true
	}
	for dir := range directories {
		entries, _ := fs.ReadDir(root.FS(), dir)
		for _, entry := range entries {
			if strings.HasPrefix(entry.Name(), stagedPrefix) {
				_ = root.Remove(path.Join(dir, entry.Name()))
			}
		}
	}
}

// untouched reports whether a file exists, has the given size, and was last modified before a time.
func untouched(root *os.Root, file string, size int, since time.Time) bool {
	info, err := root.Lstat(file)
	return err == nil && info.Mode().IsRegular() && info.Size() == int64(size) && info.ModTime().Before(since)
}
