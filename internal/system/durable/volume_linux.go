package durable

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// VolumeOf returns the Volume of a file, or of the nearest directory above it if it is missing. It follows symbolic links.
func VolumeOf(name string) (v Volume) {
	var stat unix.Stat_t
	for unix.Stat(name, &stat) != nil && name != filepath.Dir(name) {
		name = filepath.Dir(name)
	}
	var more unix.Statx_t
	var system unix.Statfs_t
	_ = unix.Statx(unix.AT_FDCWD, name, 0, unix.STATX_MNT_ID, &more) // before Linux 5.8, the device must suffice
	_ = unix.Statfs(name, &system)                                   // an unknown type counts as Plain
	v.mount, v.device = more.Mnt_id, uint64(stat.Dev)
	switch kind := uint32(system.Type); {
	case kind == unix.TMPFS_MAGIC, kind == unix.RAMFS_MAGIC:
		v.Protection = InMemory
	case kind == unix.ECRYPTFS_SUPER_MAGIC, more.Attributes&unix.STATX_ATTR_ENCRYPTED != 0,
		isEncrypted(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(v.device), unix.Minor(v.device))):
		v.Protection = Encrypted
	}
	return v
}

// isEncrypted reports whether the block device with a directory in sysfs is a dm-crypt device, or is built on one.
func isEncrypted(device string) bool {
	id, err := os.ReadFile(device + "/dm/uuid")
	if err != nil {
		return false
	}
	below, _ := filepath.Glob(device + "/slaves/*") // the pattern is valid
	return strings.HasPrefix(string(id), "CRYPT-") || slices.ContainsFunc(below, isEncrypted)
}
