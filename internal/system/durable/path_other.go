//go:build !linux && !darwin

package durable

import "os"

// Link gives a file a second name, which may lie below another root.
func (p Path) Link(to Path) error { return os.Link(p.String(), to.String()) }

// Rename moves a file or directory to a path that may lie below another root.
func (p Path) Rename(to Path) error { return os.Rename(p.String(), to.String()) }
