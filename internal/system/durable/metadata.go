package durable

import (
	"bytes"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
)

// The extended attributes of Linux that need special treatment.
const (
	aclAttribute        = "system.posix_acl_access"
	capabilityAttribute = "security.capability"
)

// metadata is what a file has besides its content.
type metadata struct {
	mode       fs.FileMode
	uid, gid   int // -1: unknown
	links      int
	attributes map[string][]byte // nil for one that the process may not read
}

func readMetadata(path string, info fs.FileInfo) *metadata {
	m := metadataOf(info)
	m.attributes = readAttributes(path)
	delete(m.attributes, "security.ima") // the kernel derives these two from the content
	delete(m.attributes, "security.evm")
	return &m
}

func (m *metadata) isRegular() bool { return m != nil && m.mode.IsRegular() }

// copyTo gives a new file as much of the metadata as the process may set, except what r overrides.
func (m *metadata) copyTo(f *os.File, r Replacer) error {
	// Separately: any user may set one of their own groups, but only root an owner.
	if r.GID == nil {
		_ = f.Chown(-1, m.gid)
	}
	if r.UID == nil {
		_ = f.Chown(m.uid, -1)
	}
	for name, value := range m.attributes {
		// Capabilities are granted to one content, so any write removes them.
		if value != nil && name != aclAttribute && name != capabilityAttribute {
			setAttribute(f, name, value)
		}
	}
	// Last, because it may take away the write permission. Without one, the directory's default ACL is removed.
	setAttribute(f, aclAttribute, m.attributes[aclAttribute])
	if r.Mode != 0 {
		return nil
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	mode := m.mode
	if now := metadataOf(info); now.uid != m.uid || now.gid != m.gid {
		mode &^= fs.ModeSetuid | fs.ModeSetgid
	}
	return f.Chmod(mode)
}

// Losses returns a sentence that names what a file loses when temp replaces it, or "".
func Losses(name string, temp *os.File) string {
	info, err := os.Lstat(name)
	if err != nil {
		return ""
	}
	return readMetadata(name, info).losses(name, temp, Replacer{})
}

func (m *metadata) losses(name string, temp *os.File, r Replacer) string {
	info, err := temp.Stat()
	switch {
	case m.mode.Type() == fs.ModeSymlink:
		return name + " was a symbolic link, and is now a regular file."
	case err != nil || !m.mode.IsRegular():
		return ""
	}
	var changes []string
	add := func(changed bool, format string, args ...any) {
		if changed {
			changes = append(changes, fmt.Sprintf(format, args...))
		}
	}
	now := readMetadata(temp.Name(), info)
	add(r.UID == nil && now.uid != m.uid, "its owner is %d instead of %d", now.uid, m.uid)
	add(r.GID == nil && now.gid != m.gid, "its group is %d instead of %d", now.gid, m.gid)
	add(r.Mode == 0 && now.mode != m.mode, "its mode is %v instead of %v", now.mode, m.mode)
	for _, attribute := range slices.Sorted(maps.Keys(m.attributes)) {
		value, kept := now.attributes[attribute]
		if attribute == aclAttribute { // it contains the mode, which may differ
			add(!kept, "it has lost its ACL")
		} else {
			add(!kept || !bytes.Equal(value, m.attributes[attribute]), "it has lost the attribute %s", attribute)
		}
	}
	add(m.links > 1, "its other hard links keep the old content")
	if len(changes) == 0 {
		return ""
	}
	return name + " was replaced by a new file: " + strings.Join(changes, "; ") + "."
}
