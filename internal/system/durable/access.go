package durable

import (
	"cmp"
	"io/fs"
	"os"
	"path/filepath"
)

// Access says who may use a file or directory. It is stored as JSON, which later versions must keep reading.
type Access struct {
	Mode fs.FileMode `json:"mode"`
	UID  int         `json:"uid"`
	GID  int         `json:"gid"`
	ACL  []byte      `json:"acl,omitempty"` // without it, the mode would give the ACL's mask to the group
}

// CustomAccess returns the access of a file or directory below a root. It returns nil if r gives a new one the same access
// under the usual umask.
func (r Replacer) CustomAccess(root *os.Root, name string, info fs.FileInfo) *Access {
	m := readMetadata(filepath.Join(root.Name(), name), info)
	acl := m.attributes[aclAttribute]
	usualMode := m.mode == fs.ModeDir|0o755 || m.mode == cmp.Or(r.NewMode, 0o644) || (r.Mode != 0 && !info.IsDir())
	usualOwner := r.UID != nil || m.uid == os.Geteuid()
	usualGroup := r.GID != nil || m.gid == os.Getegid()
	switch {
	case m.uid < 0: // the system has no such permissions
		return nil
	case !info.IsDir() && !m.mode.IsRegular():
		return nil
	case usualMode && usualOwner && usualGroup && acl == nil:
		return nil
	}
	return &Access{m.mode &^ fs.ModeType, m.uid, m.gid, acl}
}

// metadata keeps only the permitted bits of the mode, because another user may have written the record.
func (a Access) metadata(permitted fs.FileMode) *metadata {
	m := &metadata{mode: a.Mode & permitted, uid: a.UID, gid: a.GID}
	if len(a.ACL) > 0 {
		m.attributes = map[string][]byte{aclAttribute: a.ACL}
	}
	return m
}
