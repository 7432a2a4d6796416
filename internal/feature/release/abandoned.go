package release

import (
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// FolderOf returns the folder that a key below Root belongs to, and the prefix of all keys of its releases.
func FolderOf(key string) (folder, prefix string, ok bool) {
	folder, _, ok = strings.Cut(strings.TrimPrefix(key, Root), "/"+Marker)
	return folder + "/", Folder{Prefix: folder + "/"}.Key(""), ok
}

// Abandoned reports whether the publisher of a folder's newest release has disappeared during its rollout, or while it
// was writing the folder. last returns the last key with a prefix, or nil.
func Abandoned(folder string, last func(prefix string) *mvccpb.KeyValue) bool {
	f := Folder{Prefix: folder}
	if last(f.Key(LockKey)) != nil {
		return false
	}
	if head := last(f.Key(HeadKey)); head != nil {
		if s, err := stateOf([]*mvccpb.KeyValue{head}, 0); err == nil && len(s.Unwritten) > 0 {
			return true
		}
	}
	var newest Record
	pair := last(f.Key(LogKeys))
	return pair != nil && Decode(pair, &newest) == nil && newest.Status == Running
}
