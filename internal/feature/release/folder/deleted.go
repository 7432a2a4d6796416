package folder

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/system/durable"
)

// deletedFile records the access of the files and directories that WriteWith has deleted, if it was not the default. A key may
// return long after its Undo was discarded, as in the rollback of a promoted release, and a password must then not become
// readable by everyone. The record has no content, because a deleted secret must leave the disk. It is not part of
// StateFile, in which readers reject unknown fields.
const deletedFile = ".kvorum-deleted"

// deletionsMax limits the entries that deletedFile retains of earlier writes.
const deletionsMax = 10_000

// A deletion is an entry of deletedFile, which is a JSON array with the oldest first. Later versions must keep reading it.
type deletion struct {
	Path string `json:"path"` // that of a directory ends with a slash
	durable.Access
}

// A keyPlace identifies a file or directory by its key. The name of the file may change, as from %2Eenv to .env.
type keyPlace struct {
	key   string
	isDir bool
}

// placeOf takes a deletion.Path.
func placeOf(path string) keyPlace {
	path, isDir := strings.CutSuffix(path, "/")
	key, _ := keyOf(path) // fileOf has made the path
	return keyPlace{key, isDir}
}

func (b *batch) readDeletions() (all []deletion, _ error) {
	text, err := b.root.ReadFile(deletedFile)
	if err == nil {
		err = json.Unmarshal(text, &all)
	}
	if err != nil && !isAbsent(err) {
		name := filepath.Join(b.root.Name(), deletedFile)
		return nil, fmt.Errorf("cannot read %s; delete it to give up the modes and owners of deleted files: %w", name, err)
	}
	return all, nil
}

// rememberAccess adds the paths that are about to be deleted to deletedFile, and loads that into b.former.
func (b *batch) rememberAccess(undo *journal, paths []string) error {
	earlier, err := b.readDeletions()
	if err != nil {
		return err
	}
	var added []deletion
	isReplaced := map[keyPlace]bool{}
	for _, name := range paths {
		info, err := b.root.Lstat(name)
		if err != nil { // an interrupted write may have recorded and deleted it
			continue
		}
		access := b.replacer.CustomAccess(b.root, name, info)
		if info.IsDir() {
			name += "/"
		}
		isReplaced[placeOf(name)] = true
		if access != nil {
			added = append(added, deletion{name, *access})
		}
	}
	kept := slices.DeleteFunc(earlier, func(d deletion) bool { return isReplaced[placeOf(d.Path)] })
	b.former = map[keyPlace]*durable.Access{}
	for _, d := range slices.Concat(kept, added) {
		b.former[placeOf(d.Path)] = &d.Access
	}
	if len(added) == 0 && len(kept) == len(earlier) {
		return nil
	}
	if err := undo.save([]string{deletedFile}); err != nil {
		return err
	}
	text, _ := json.Marshal(append(kept[max(0, len(kept)-deletionsMax):], added...)) // the names of files are valid text
	return replaceDurably(b.replacer.ForNotes(), b.root, deletedFile, text)
}

// recreateDirectories creates those of some sorted directories that have a recorded access, and are missing.
func (b *batch) recreateDirectories(dirs []string) error {
	for _, dir := range dirs {
		if access := b.former[placeOf(dir+"/")]; access != nil {
			if err := b.replacer.MkdirWith(b.root, dir, *access); err != nil {
				return err
			}
		}
	}
	return nil
}
