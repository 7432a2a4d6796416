package machines

import (
	"slices"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/feature/services"
)

// Root is the prefix of the private copies. A key consists of Root, a folder, and the key of the shared copy without
// services.Prefix. A folder is empty or ends with a slash.
const Root = "/kvorum/reports/"

// A scope is a range of keys with reports.
type scope struct{ key, end string }

func (s scope) contains(key string) bool { return s.key <= key && key < s.end }

// innerPrefix returns a prefix whose keys are all in the scope. Each scope ends with "0", the successor of a slash.
func (s scope) innerPrefix() string { return strings.TrimSuffix(s.end, "0") + "/" }

var sharedScope = func() (s scope) {
	s.key, s.end = services.Range(Service)
	return s
}()

// treeScope returns the scope of a folder and all folders below it.
func treeScope(folder string) scope {
	return scope{Root + folder, clientv3.GetPrefixRangeEnd(Root + folder)}
}

// folderScope returns the scope of a folder without the folders below it.
func folderScope(folder string) scope {
	move := func(key string) string { return Root + folder + strings.TrimPrefix(key, services.Prefix) }
	return scope{move(sharedScope.key), move(sharedScope.end)}
}

// Subject returns the subject of a grant on the reports of a folder and of those below it.
func Subject(folder string) permission.Subject {
	if folder == "" { // --reports does not accept it
		return permission.PrefixSubject(Root)
	}
	return permission.PrefixSubject(Root+folder).Named("--reports", folder)
}

// Subject returns the subject of a grant for the private copy. If the report follows only parts of its folder, it
// excludes the folders below, which may belong to others.
func (r Report) Subject() permission.Subject {
	if len(r.Prefixes) > 1 {
		s := folderScope(r.Folder())
		return permission.RangeSubject(s.key, s.end)
	}
	return Subject(r.Folder())
}

// Folder returns the innermost folder that contains all keys of a report. For confd, the prefix /app selects /app/.
func (r Report) Folder() string {
	common := AsFolder(r.Prefixes[0])
	isOutside := func(prefix string) bool { return !strings.HasPrefix(AsFolder(prefix), common) }
	for slices.ContainsFunc(r.Prefixes, isOutside) {
		common = parent(common)
	}
	return common
}

// AsFolder appends a slash to a prefix that is not a folder.
func AsFolder(prefix string) string {
	if prefix == "" {
		return ""
	}
	return strings.TrimSuffix(prefix, "/") + "/"
}

// parent returns the folder that contains a key or a folder.
func parent(name string) string {
	return name[:strings.LastIndexByte(strings.TrimSuffix(name, "/"), '/')+1]
}

// rootOf returns what precedes the name of the service in a key of an instance.
func rootOf(key string) string { return parent(parent(key)) }

func overlap(a, b string) bool { return strings.HasPrefix(a, b) || strings.HasPrefix(b, a) }

// GrantedFolder returns the folder whose reports a permission covers, given the permission's first key. That key may
// begin with the namespace of a proxy.
func GrantedFolder(key string) (folder string, ok bool) {
	_, rest, ok := strings.Cut(key, Root)
	return rest[:strings.LastIndexByte(rest, '/')+1], ok
}
