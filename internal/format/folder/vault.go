package folder

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/kvorum/kvorum/internal/base/durable"
)

// A Vault keeps the journals of a process. They have private and outdated content, so they must not lie in a tree that a service
// reads. Each is a private directory in the first of Dirs that can have it. Without any, a journal stays in memory, and ends
// with the process. The zero value uses only memory. A Vault is not safe for concurrent use.
type Vault struct {
	Dirs  []string          // created when they are needed
	Trees []string          // the directories that services read; those of Dirs that lie in one are not used
	Warn  func(text string) // if not nil, it receives a sentence for each journal that stays in memory

	memory map[string]*journal // by Undo.id
}

// Directory returns the Undo of a directory, which WriteWith fills.
func (v *Vault) Directory(r durable.Replacer, dir string) Undo {
	return Undo{vault: v, id: journalID(dir), dir: dir, openDir: func() (*os.Root, error) { return r.OpenRoot(dir) }}
}

// File returns the Undo of a single file, which SaveFile fills. It follows symbolic links.
func (v *Vault) File(r durable.Replacer, name string) Undo {
	dir, file := filepath.Split(durable.Resolve(name))
	return Undo{vault: v, id: journalID(name), dir: dir, file: file, openDir: func() (*os.Root, error) {
		root, _, err := r.OpenParent(name)
		return root, err
	}}
}

// journalID returns the name of the directory for the journal of a target. Later versions must keep finding it.
func journalID(target string) string {
	absolute, _ := filepath.Abs(durable.Resolve(target)) // without a working directory, the write fails too
	return fmt.Sprintf("kvorum-undo-%d-%.16x", os.Geteuid(), sha256.Sum256([]byte(durable.Resolve(absolute))))
}

// find returns the directories that exist for a journal.
func (v *Vault) find(id string) (found []string) {
	for _, dir := range v.Dirs {
		if isPrivate(filepath.Join(dir, id)) {
			found = append(found, filepath.Join(dir, id))
		}
	}
	return found
}

// create returns a new directory for a journal, or "".
func (v *Vault) create(id string) string {
	for _, dir := range v.Dirs {
		if slices.ContainsFunc(v.Trees, func(tree string) bool { return isWithin(dir, tree) }) {
			continue
		}
		name := filepath.Join(dir, id)
		if os.MkdirAll(name, 0o700) == nil && isPrivate(name) && durable.SyncDir(dir) == nil {
			return name
		}
	}
	return ""
}

// remember keeps a journal that could not be stored.
func (v *Vault) remember(j *journal, cause error) {
	if v.memory[j.undo.id] == nil && v.Warn != nil {
		v.Warn(fmt.Sprintf("the originals of %s are kept only in memory, and are lost if this process ends during the rollout: %v.",
			filepath.Join(j.undo.dir, j.undo.file), cause))
	}
	if v.memory == nil {
		v.memory = map[string]*journal{}
	}
	v.memory[j.undo.id] = j
}

// isPrivate reports whether a directory belongs to the user of the process. In a shared parent, another user could have taken its name.
func isPrivate(dir string) bool {
	info, err := os.Lstat(dir)
	if err != nil || !info.IsDir() {
		return false
	}
	owner := durable.OwnerOf(info)
	return owner == os.Geteuid() || (owner < 0 && filepath.Dir(dir) != filepath.Clean(os.TempDir()))
}

// isWithin reports whether a directory, which may be missing, is a tree or lies below it.
func isWithin(dir, tree string) bool {
	top, err := os.Stat(tree)
	if err != nil {
		return false
	}
	for dir = durable.Resolve(dir); ; dir = filepath.Dir(dir) {
		if info, err := os.Stat(dir); err == nil && os.SameFile(info, top) {
			return true
		}
		if dir == filepath.Dir(dir) {
			return false
		}
	}
}
