package durable

import "os"

// Attribute returns an extended attribute of a file, or "" if it has none. It follows symbolic links.
func Attribute(path, name string) string { return string(readAttribute(Resolve(path), name)) }

// SetAttribute sets an extended attribute of a regular file, if the file system and the permissions allow it.
func (r Replacer) SetAttribute(path, name, value string) {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() || Attribute(path, name) == value {
		return
	}
	if f, err := r.open(path, os.O_RDONLY); err == nil {
		setAttribute(f, name, []byte(value))
		f.Close()
	}
}
