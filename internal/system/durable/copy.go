package durable

import (
	"bytes"
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"os"
)

// A Copy describes a regular file, a symbolic link or an empty directory well enough to create it again. It is stored as
// JSON, which later versions must keep reading.
type Copy struct {
	Mode       fs.FileMode       `json:"mode"` // with the type
	UID        int               `json:"uid"`
	GID        int               `json:"gid"`
	Attributes map[string][]byte `json:"attributes,omitempty"`
	Content    []byte            `json:"content,omitempty"` // for a symbolic link, its target
}

// Copy returns nil for any other type of file.
func (p Path) Copy() (*Copy, error) {
	info, err := p.Lstat()
	if err != nil {
		return nil, err
	}
	m := readMetadata(p.String(), info)
	c := &Copy{Mode: m.mode, UID: m.uid, GID: m.gid, Attributes: m.attributes}
	switch m.mode.Type() {
	case fs.ModeDir:
	case fs.ModeSymlink:
		var target string
		target, err = p.Root.Readlink(p.Name)
		c.Content = []byte(target)
	case 0:
		c.Content, err = p.Root.ReadFile(p.Name)
	default:
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return c, nil
}

// IsAt reports whether a path with some metadata needs no restoration. A directory needs it only if it is empty, as after an
// interrupted Mkdir, so that a mode that was set by hand stays.
func (c *Copy) IsAt(p Path, info fs.FileInfo) bool {
	if info.Mode().Type() != c.Mode.Type() {
		return false
	}
	if info.IsDir() && !isEmptyDir(p) {
		return true
	}
	now, _ := p.Copy() // one that cannot be read differs
	return now != nil && now.Mode == c.Mode && now.UID == c.UID && now.GID == c.GID && bytes.Equal(now.Content, c.Content) &&
		maps.EqualFunc(now.Attributes, c.Attributes, bytes.Equal)
}

func isEmptyDir(p Path) bool {
	entries, err := fs.ReadDir(p.Root.FS(), p.Name)
	return err == nil && len(entries) == 0
}

func (c *Copy) metadata() *metadata {
	return &metadata{mode: c.Mode, uid: c.UID, gid: c.GID, attributes: c.Attributes}
}

// Stage is Replacer.Stage for the copy of a regular file.
func (c *Copy) Stage(p Path, temp string) (*Staged, error) {
	return Replacer{}.stage(p.Root, p.Name, temp, c.metadata(), Bytes(c.Content))
}

// Symlink replaces a file with the copy of a symbolic link, which it first creates as temp.
func (c *Copy) Symlink(p Path, temp string) error {
	if err := p.Root.Symlink(string(c.Content), temp); err != nil {
		return err
	}
	_ = p.Root.Lchown(temp, c.UID, c.GID) // only root may
	return p.Root.Rename(temp, p.Name)
}

// Mkdir creates the copy of a directory. One that exists gets its metadata, as far as the process may set it.
func (c *Copy) Mkdir(p Path) error {
	err := p.Root.Mkdir(p.Name, emptyDirMode)
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	err = withDir(p.Root, p.Name, func(dir *os.File) error {
		return cmp.Or(c.metadata().copyTo(dir, Replacer{}), dir.Sync())
	})
	if errors.Is(err, fs.ErrPermission) {
		return nil
	}
	return err
}
