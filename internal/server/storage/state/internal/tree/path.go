package tree

import "strings"

// Root is the path of the root directory, which always exists.
const Root = "/"

// ancestorsBytesMax limits the total length of the paths of a node's ancestors. A write
// may have to create markers for all of them, and a recursive listing contains all their
// paths. A depth of 2,000 is below the limit.
const ancestorsBytesMax = 4 << 20

// ValidPath reports whether a node can have a path. The path begins with a slash and does
// not end with one, except for the root. No segment is empty, "." or "..". Its ancestors
// do not exceed ancestorsBytesMax.
func ValidPath(path string) bool {
	if path == Root {
		return true
	}
	if path == "" || path[0] != '/' {
		return false
	}
	ancestors := 0
	for at := 0; at < len(path); {
		ancestors += at
		next := len(path)
		if i := strings.IndexByte(path[at+1:], '/'); i >= 0 {
			next = at + 1 + i
		}
		switch path[at+1 : next] {
		case "", ".", "..":
			return false
		}
		at = next
	}
	return ancestors <= ancestorsBytesMax
}

// parseKey returns the path of the node that a key belongs to, and whether the key is
// the marker of a directory. If ok is false, the key is not part of the tree.
func parseKey(key string) (path string, marker, ok bool) {
	path, marker = strings.CutSuffix(key, "/")
	return path, marker, path != Root && ValidPath(path)
}

// keysBelow returns the range [from, to) of the marker of a directory and all keys below
// it. It ends at path+"0", since '0' follows '/' in ASCII.
func keysBelow(path string) (from, to string) {
	if path == Root {
		return "/\x00", "0" // the root has no marker
	}
	return path + "/", path + "0"
}

// child returns the path of a child.
func child(path, name string) string {
	if path == Root {
		return path + name
	}
	return path + "/" + name
}

// ancestors yields the paths of the directories that contain a path, from the top. The
// root is not one of them.
func ancestors(path string, yield func(string) bool) {
	for i := 1; i < len(path); i++ {
		if path[i] == '/' && !yield(path[:i]) {
			return
		}
	}
}
