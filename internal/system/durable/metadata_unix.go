//go:build linux || darwin

package durable

import (
	"io/fs"
	"os"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// metadataOf returns all but the extended attributes.
func metadataOf(info fs.FileInfo) metadata {
	s := info.Sys().(*syscall.Stat_t)
	return metadata{mode: info.Mode(), uid: int(s.Uid), gid: int(s.Gid), links: int(s.Nlink)}
}

// readAttributes returns the extended attributes of a file. A file system may have none.
func readAttributes(path string) map[string][]byte {
	attributes := map[string][]byte{}
	names := readSized(func(b []byte) (int, error) { return unix.Llistxattr(path, b) })
	for name := range strings.FieldsFuncSeq(string(names), func(r rune) bool { return r == 0 }) {
		attributes[name] = readAttribute(path, name)
	}
	return attributes
}

// readAttribute returns one extended attribute, or nil. Unlike readAttributes, it succeeds while another one is being added.
func readAttribute(path, name string) []byte {
	return readSized(func(b []byte) (int, error) { return unix.Lgetxattr(path, name, b) })
}

// readSized makes a system call that returns the size of its result if it gets no buffer. It returns nil on failure.
func readSized(call func([]byte) (int, error)) []byte {
	n, err := call(nil)
	if err != nil {
		return nil
	}
	b := make([]byte, n)
	if n == 0 {
		return b
	}
	if n, err = call(b); err != nil {
		return nil
	}
	return b[:n]
}

// setAttribute sets an extended attribute, or removes it if value is nil. The caller compares the result.
func setAttribute(f *os.File, name string, value []byte) {
	if value == nil {
		_ = unix.Fremovexattr(int(f.Fd()), name)
	} else {
		_ = unix.Fsetxattr(int(f.Fd()), name, value, 0)
	}
}
