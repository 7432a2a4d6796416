package folder

import (
	"fmt"
	"os"
	"strings"

	"github.com/kvorum/kvorum/internal/system/durable"
)

// A service may watch a directory that a candidate deletes, so a rollback must bring back that very directory. If the journal is
// on another file system, it gets a hidden name in the service's tree. It is empty and keeps its mode, so it reveals nothing, and
// does not fail a service that walks the tree.
const asidePrefix = ".kvorum-aside-"

// aside returns the hidden name of a directory.
func (j *journal) aside(number int) durable.Path { return j.at(fmt.Sprint(asidePrefix, number)) }

// setAside moves an empty directory away if it is an original, and reports whether it has. j may be nil.
func (j *journal) setAside(dir string) bool {
	if j == nil || j.dir == nil || j.Paths[dir] == 0 || j.stored(dir) != nil {
		return false
	}
	return j.moveIn(dir, j.at(dir)) || j.at(dir).Rename(j.aside(j.Paths[dir])) == nil
}

// removeAsides removes the hidden directories of a trial that has ended. They are harmless, so errors are ignored.
func removeAsides(root *os.Root) {
	dir, err := root.Open(".")
	if err != nil {
		return
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(0) // within a root, ReadDir makes a system call for each entry
	for _, name := range names {
		if !strings.HasPrefix(name, asidePrefix) {
			continue
		}
		if info, err := root.Lstat(name); err == nil && info.IsDir() {
			_ = root.Remove(name)
		}
	}
}
