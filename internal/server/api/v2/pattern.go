package v2

import (
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// role is a role as JSON.
type role struct {
	Role        string      `json:"role"`
	Permissions permissions `json:"permissions"`
	Ranges      *ranges     `json:"ranges,omitempty"`

	// Changes of an existing role.
	Grant  *permissions `json:"grant,omitempty"`
	Revoke *permissions `json:"revoke,omitempty"`
}

type permissions struct {
	KV patterns `json:"kv"`
}

// patterns permit keys: /a/* all that begin with /a/, and others only themselves. In the
// v3 API they are a prefix and a single key.
type patterns struct {
	Read  []string `json:"read"`
	Write []string `json:"write"`
}

func (p *permissions) empty() bool { return p == nil || len(p.KV.Read)+len(p.KV.Write) == 0 }

// ranges are the permissions that no pattern can express, as pairs of the first key and
// the end. An empty end means that there is none.
type ranges struct {
	Read  [][2]string `json:"read"`
	Write [][2]string `json:"write"`
}

var rootRole = role{Role: state.RootRole, Permissions: allKeys}

// allKeys permits all keys that this API shows.
var allKeys = permissions{patterns{Read: []string{"/*"}, Write: []string{"/*"}}}

// shownRole returns a role with all of its permissions.
func shownRole(r state.Role) role {
	shown := role{Role: r.Name}
	if len(r.Permissions) == 0 {
		return shown
	}
	kv, others := patterns{Read: []string{}, Write: []string{}}, ranges{Read: [][2]string{}, Write: [][2]string{}}
	for _, p := range r.Permissions {
		m := p.Message()
		read, write := m.PermType != authpb.WRITE, m.PermType != authpb.READ
		if pattern, ok := patternOf(m.Key, m.RangeEnd); ok {
			kv.Read, kv.Write = appendIf(read, kv.Read, pattern), appendIf(write, kv.Write, pattern)
		} else {
			pair := [2]string{p.Range.From, p.Range.To}
			others.Read, others.Write = appendIf(read, others.Read, pair), appendIf(write, others.Write, pair)
			shown.Ranges = &others
		}
	}
	slices.Sort(kv.Read)
	slices.Sort(kv.Write)
	shown.Permissions.KV = kv
	return shown
}

func appendIf[T any](ok bool, list []T, item T) []T {
	if ok {
		list = append(list, item)
	}
	return list
}

// rangeOf returns the key and the end that a pattern stands for in the v3 API.
func rangeOf(pattern string) (key, end []byte) {
	prefix, ok := strings.CutSuffix(pattern, "*")
	switch {
	case !ok:
		return []byte(pattern), nil
	case prefix == "":
		return []byte{0}, []byte{0}
	}
	return []byte(prefix), []byte(clientv3.GetPrefixRangeEnd(prefix))
}

// patternOf is the reverse of rangeOf. It returns false if there is no such pattern.
func patternOf(key, end []byte) (string, bool) {
	pattern := string(key)
	switch {
	case len(end) == 0:
	case string(key) == "\x00":
		pattern = "*"
	default:
		pattern += "*"
	}
	k, e := rangeOf(pattern)
	return pattern, string(k) == string(key) && string(e) == string(end)
}

// changesTo returns the changes that replace the patterns of a role. Its ranges remain.
func (p patterns) changesTo(role string, next patterns) []*commandpb.AuthChange {
	old, to := p.rights(), next.rights()
	var changes []*commandpb.AuthChange
	for _, pattern := range sortedUnion(p.Read, p.Write, next.Read, next.Write) {
		was, had := old[pattern]
		is, has := to[pattern]
		if had == has && was == is {
			continue
		}
		c := &commandpb.AuthChange{Op: commandpb.AuthChange_REVOKE, Role: role}
		if has {
			c.Op, c.Right = commandpb.AuthChange_GRANT, int32(is)
		}
		c.Key, c.RangeEnd = rangeOf(pattern)
		changes = append(changes, c)
	}
	return changes
}

// rights returns the patterns with their rights. In the v3 API each has only one.
func (p patterns) rights() map[string]authpb.Permission_Type {
	rights := map[string]authpb.Permission_Type{}
	for _, pattern := range p.Read {
		rights[pattern] = authpb.READ
	}
	for _, pattern := range p.Write {
		if right, ok := rights[pattern]; ok && right != authpb.WRITE {
			rights[pattern] = authpb.READWRITE
		} else {
			rights[pattern] = authpb.WRITE
		}
	}
	return rights
}

func sortedUnion(lists ...[]string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(lists...))))
}
