package folder

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/kvorum/kvorum/internal/system/durable"
)

// A Vault keeps the journals of a process. They have private and outdated content, so they must not lie in a tree that a service
// reads, nor on a volume that is less protected than their target. Each is a private directory in the first of its places that can
// have it. Without any, a journal stays in memory, and ends with the process. The zero value uses only memory. A Vault is not safe
// for concurrent use.
type Vault struct {
	Dirs     []string          // created when they are needed
	InMemory string            // a further one, for targets that need more protection than Dirs have; may be empty
	Trees    []string          // the directories that services read; places that lie in one are not used
	Warn     func(text string) // if not nil, it receives a sentence for each journal that stays in memory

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

// inDirs returns the names for a journal in some directories.
func (u Undo) inDirs(dirs ...string) (names []string) {
	for _, dir := range dirs {
		if dir != "" {
			names = append(names, filepath.Join(dir, u.id))
		}
	}
	return names
}

// aboveTarget returns hidden names for a journal in the directories above its target, from the top, since a service is least
// likely to read those. It omits the root, and all from the first directory in which another user could replace the journal.
func (u Undo) aboveTarget() (names []string) {
	dir, _ := filepath.Abs(durable.Resolve(filepath.Clean(u.dir))) // as in journalID
	for dir = filepath.Dir(dir); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if isTrusted(dir) {
			names = slices.Insert(names, 0, filepath.Join(dir, "."+u.id))
		} else {
			names = nil
		}
	}
	return names
}

// find returns the directories that exist for a journal.
func (v *Vault) find(u Undo) []string {
	all := slices.Concat(u.inDirs(v.Dirs...), u.inDirs(v.InMemory), u.aboveTarget())
	return slices.DeleteFunc(all, func(name string) bool { return !isPrivate(name) })
}

// places returns the names that a new journal may have, beginning with the best. Those on the volume of the target can take the
// originals themselves, and the others only copies.
func (v *Vault) places(u Undo) []string {
	target := durable.VolumeOf(filepath.Clean(u.dir))
	isElsewhere := func(name string) bool { return durable.VolumeOf(name) != target }
	usual := u.inDirs(v.Dirs...)
	var all []string
	if len(usual) > 0 && isElsewhere(usual[0]) {
		all = slices.DeleteFunc(slices.Concat(u.aboveTarget(), usual), isElsewhere)
	}
	all = append(all, usual...)
	if target.Protection > durable.Plain {
		all = append(all, u.inDirs(v.InMemory)...)
	}
	return slices.DeleteFunc(all, func(name string) bool {
		isRead := func(tree string) bool { return isWithin(filepath.Dir(name), tree) }
		return durable.VolumeOf(name).Protection < target.Protection || slices.ContainsFunc(v.Trees, isRead)
	})
}

// create returns a new directory for a journal, or "".
func (v *Vault) create(u Undo) string {
	for _, name := range v.places(u) {
		if os.MkdirAll(name, 0o700) == nil && isPrivate(name) && durable.SyncDir(filepath.Dir(name)) == nil {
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

// isTrusted reports whether only root and the user of the process can rename their entries of a directory.
func isTrusted(dir string) bool {
	info, err := os.Lstat(dir)
	if err != nil {
		return false
	}
	owner := durable.OwnerOf(info)
	return (owner == 0 || owner == os.Geteuid()) && (info.Mode()&0o022 == 0 || info.Mode()&os.ModeSticky != 0)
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
