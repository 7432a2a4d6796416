package syncdir

import (
	"os"
	"path/filepath"

	"github.com/kvorum/kvorum/internal/system/durable"
)

// A mark exists while the reload command of a job has to run, so that it runs even after a crash or a power loss.
//
// A file would be the simple design. But it disappears when the command ends, and a service that the command has only signaled
// is listing its directory at that very moment: it would fail on a name that it can no longer open. So the mark is an extended
// attribute of the directory. It is a file only if the file system has no attributes, or if an earlier version has left it.
type mark struct {
	access durable.Replacer
	dir    string
	of     string // the name of a file in dir; "" for dir itself
}

// Later versions must keep finding both names.
func (m mark) attribute() string { return "user.kvorum.run" + m.suffix() }
func (m mark) file() string      { return filepath.Join(m.dir, m.suffix()+".kvorum-run") }

func (m mark) suffix() string {
	if m.of == "" {
		return ""
	}
	return "." + m.of
}

func (m mark) hasAttribute() bool { return durable.Attribute(m.dir, m.attribute()) != "" }

func (m mark) exists() bool {
	_, err := os.Lstat(m.file())
	return err == nil || m.hasAttribute()
}

// set makes the mark durably. Its directory must exist.
func (m mark) set() error {
	if m.inDir(setFlag) != nil || !m.hasAttribute() {
		if err := m.access.Touch(m.file()); err != nil {
			return err
		}
	}
	_ = durable.SyncDir(m.dir) // a file system without it fails when the files are written
	return nil
}

func (m mark) remove() error {
	if m.hasAttribute() {
		if err := m.inDir(removeFlag); err != nil {
			return err
		}
	}
	return m.access.Remove(m.file())
}

// inDir changes the attribute.
func (m mark) inDir(change func(dir *os.File, attribute string) error) error {
	root, err := m.access.OpenRoot(m.dir)
	if err != nil {
		return err
	}
	defer root.Close()
	dir, err := root.Open(".")
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := change(dir, m.attribute()); err != nil {
		return &os.PathError{Op: "change the attribute " + m.attribute() + " of", Path: m.dir, Err: err}
	}
	return nil
}
