package folder

import (
	"fmt"
	"io/fs"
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
	entries, _ := fs.ReadDir(root.FS(), ".")
	for _, entry := range entries {
		if entry.IsDir() && strings.HasPrefix(entry.Name(), asidePrefix) {
			_ = root.Remove(entry.Name())
		}
	}
}
