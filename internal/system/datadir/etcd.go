package datadir

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// etcd keeps all its data in the subdirectory "member", and installers test for, mount and delete that subdirectory.
// So a data directory that is created or converted under the name etcd has etcd's layout: all files of the member are
// in that subdirectory, and the data directory itself has only links to them.
const (
	// Member is the subdirectory with the files of the member in etcd's layout.
	Member = "member"

	// Snap is the directory within Member in which etcd keeps its database. kvorum puts a regular file there, which
	// marks the layout and keeps etcd from starting.
	Snap = "snap"

	// Converted is the prefix of a directory within Member with converted data that is not in place yet.
	Converted = "converted-"
)

// Find returns the directory with the files of the member whose data directory is dir: dir itself, or its
// subdirectory Member if it has etcd's layout. Every use of a data directory begins with it. Find(Find(dir)) is
// Find(dir).
func Find(dir string) string {
	if HasOwn(dir, Identity) || HasOwn(dir, Table) {
		return dir
	}
	member := filepath.Join(dir, Member)
	if IsLink(dir, Identity) || IsMarked(member) {
		return member
	}
	return dir
}

// IsMarked reports whether a directory has the regular file Snap.
func IsMarked(member string) bool {
	info, err := os.Lstat(filepath.Join(member, Snap))
	return err == nil && info.Mode().IsRegular()
}

// IsLink reports whether a name in dir is a link to the same name in the subdirectory Member, which need not exist.
func IsLink(dir, name string) bool {
	target, err := os.Readlink(filepath.Join(dir, name))
	return err == nil && target == filepath.Join(Member, name)
}

// HasOwn reports whether a name exists in dir, and is not a link to the subdirectory Member.
func HasOwn(dir, name string) bool {
	_, err := os.Lstat(filepath.Join(dir, name))
	return err == nil && !IsLink(dir, name)
}

// HasEtcdData reports whether etcd has written its database to a data directory, and no conversion has finished.
func HasEtcdData(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, Member, Snap, "db"))
	return err == nil || UnfinishedConversion(dir) != ""
}

// UnfinishedConversion returns the directory with converted data that is not in place yet, or "".
func UnfinishedConversion(dir string) string {
	entries, _ := os.ReadDir(filepath.Join(dir, Member)) // an unreadable directory is reported when it is opened
	i := slices.IndexFunc(entries, func(e os.DirEntry) bool { return strings.HasPrefix(e.Name(), Converted) })
	if i < 0 {
		return ""
	}
	return filepath.Join(dir, Member, entries[i].Name())
}
