//go:build linux || darwin

package durable

import (
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Link gives a file a second name, which may lie below another root. It does not follow a symbolic link.
func (p Path) Link(to Path) error {
	return p.between("link", to, func(fromDir int, from string, toDir int, to string) error {
		return unix.Linkat(fromDir, from, toDir, to, 0)
	})
}

// Rename moves a file or directory to a path that may lie below another root.
func (p Path) Rename(to Path) error { return p.between("rename", to, unix.Renameat) }

func (p Path) between(operation string, to Path, call func(fromDir int, from string, toDir int, to string) error) error {
	fromDir, err := p.Root.Open(filepath.Dir(p.Name) + "/.") // the open of a pipe would block
	if err != nil {
		return err
	}
	defer fromDir.Close()
	toDir, err := to.Root.Open(filepath.Dir(to.Name) + "/.")
	if err != nil {
		return err
	}
	defer toDir.Close()
	if err := call(int(fromDir.Fd()), filepath.Base(p.Name), int(toDir.Fd()), filepath.Base(to.Name)); err != nil {
		return &os.LinkError{Op: operation, Old: p.String(), New: to.String(), Err: err}
	}
	return nil
}
