package durable

import (
	"io/fs"
	"os"
	"path/filepath"
)

// A Path is a name below a root.
type Path struct {
	Root *os.Root
	Name string
}

func (p Path) String() string { return filepath.Join(p.Root.Name(), p.Name) }

// Lstat describes the file without following a symbolic link.
func (p Path) Lstat() (fs.FileInfo, error) { return p.Root.Lstat(p.Name) }
