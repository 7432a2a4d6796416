package tree

import (
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
)

type kind byte

const (
	missing kind = iota
	file
	directory
	implied // a directory without a marker
)

// entry is the result of looking up a path.
type entry struct {
	path string
	kind kind
	pair mvcc.Pair // the file's pair, or the directory's marker
}

func (e entry) dir() bool { return e.kind == directory || e.kind == implied }

// lookup looks up a path. It does not check whether the ancestors are directories.
func lookup(keys mvcc.View, path string) entry {
	e := entry{path: path}
	if path == Root {
		e.kind = directory
		return e
	}
	key := append(make([]byte, 0, len(path)+1), path...)
	if e.pair = keys.Get(append(key, '/')); e.pair.Exists() {
		e.kind = directory
	} else if e.pair = keys.Get(key); e.pair.Exists() {
		e.kind = file
	} else if !empty(keys, path) {
		e.kind = implied
	}
	return e
}

// empty reports whether a path has neither a marker nor keys below it.
func empty(keys mvcc.View, path string) bool {
	for range keys.Ascend(keysBelow(path)) {
		return false
	}
	return true
}

// blockingAncestor returns the topmost ancestor of a path that is not a directory, and
// whether there is one. It is a file or missing.
func blockingAncestor(keys mvcc.View, path string) (e entry, blocked bool) {
	ancestors(path, func(a string) bool {
		e = lookup(keys, a)
		blocked = !e.dir()
		return !blocked
	})
	return e, blocked
}

// find returns the node at a path, or an *Error if it does not exist.
func find(keys mvcc.View, path string) (entry, error) {
	e, blocked := blockingAncestor(keys, path)
	if !blocked {
		e = lookup(keys, path)
	}
	switch {
	case e.kind == missing:
		return e, refuse(keys, KeyNotFound, e.path)
	case blocked:
		return e, refuse(keys, NotDirectory, e.path)
	}
	return e, nil
}

func refuse(keys mvcc.View, code int, cause string) error {
	return &Error{Code: code, Cause: cause, Index: keys.Revision}
}

// node returns the entry as a Node without its value and its child nodes.
func (e entry) node(keys mvcc.View) Node {
	n := Node{Path: e.path, Dir: e.dir()}
	switch {
	case e.path == Root:
	case e.kind == implied:
		n.Created = oldestRevision(keys, e.path)
		n.Modified = n.Created
	case e.kind == directory:
		n.Created, n.Modified = e.pair.Create, e.pair.Create
		n.Deadline = e.note().deadline
	default:
		n.Created, n.Modified = e.created(), e.pair.Mod
		n.Deadline = e.note().deadline
	}
	return n
}

func (e entry) note() note { return noteOf(e.pair, len(e.path)+1) }

// created returns the revision at which a file was created.
func (e entry) created() mvcc.Revision {
	if c := e.note().created; c != 0 {
		return c
	}
	return e.pair.Mod
}

// value returns the value of a file, or "" for other entries.
func (e entry) value() (string, error) {
	if e.kind != file {
		return "", nil
	}
	v, err := e.pair.Value()
	return string(v), err
}

// oldestRevision returns the created revision of a directory without a marker: the
// smallest one of its first keys. It does not read all of them, since a directory may
// contain any number.
func oldestRevision(keys mvcc.View, path string) mvcc.Revision {
	const keysMax = 256
	var least mvcc.Revision
	n := 0
	for _, p := range keys.Ascend(keysBelow(path)) {
		if n++; least == 0 || p.Create < least {
			least = p.Create
		}
		if n == keysMax {
			break
		}
	}
	return least
}

// Get returns the node at a path. A directory contains its children, or everything below
// it, in the order of their paths. Before Get lists a directory, it calls admit, unless
// that is nil, and returns its error.
func Get(keys mvcc.View, path string, recursive bool, admit func() error) (Node, error) {
	if !ValidPath(path) { // it may have too many ancestors to visit
		return Node{}, refuse(keys, KeyNotFound, path)
	}
	e, err := find(keys, path)
	if err != nil {
		return Node{}, err
	}
	n := e.node(keys)
	if !e.dir() {
		n.Value, err = e.value()
		return n, err
	}
	if admit != nil {
		err = admit()
	}
	if err == nil {
		n.Nodes, err = list(keys, path, recursive)
	}
	return n, err
}

// list returns the nodes of a directory. When it finds the first key of a subdirectory, it
// continues after the last one, so the keys in between are not visited.
func list(keys mvcc.View, path string, recursive bool) (nodes []Node, err error) {
	from, to := keysBelow(path)
	from, prefix := child(path, "\x00"), len(child(path, ""))
	for more := true; more && err == nil; {
		more = false
		for key, p := range keys.Ascend(from, to) {
			if name := strings.IndexByte(key[prefix:], '/'); name >= 0 {
				sub := key[:prefix+name]
				from, more = sub+"0", true
				if e := lookup(keys, sub); name > 0 && ValidPath(sub) && e.dir() {
					n := e.node(keys)
					if recursive {
						n.Nodes, err = list(keys, sub, true)
					}
					nodes = append(nodes, n)
				}
				break
			}
			if e := (entry{key, file, p}); ValidPath(key) && !keys.Get([]byte(key+"/")).Exists() {
				n := e.node(keys)
				if n.Value, err = e.value(); err != nil {
					return nil, err
				}
				nodes = append(nodes, n)
			}
		}
	}
	// The order of keys differs: /a-b comes before /a/, but after /a.
	slices.SortFunc(nodes, func(a, b Node) int { return strings.Compare(a.Path, b.Path) })
	return nodes, err
}
