// Package tree presents the keys as a tree of files and directories, and implements
// the rules of etcd's v2 API for it. It does not write: it reads nodes, plans the
// changes of keys for a request, and reads which nodes a revision has changed.
//
// The file /a/b is the key /a/b. The directory /a is the key /a/, its marker, which has
// no value. The directory also exists without a marker while there are keys below it,
// since clients of the v3 API write no markers.
//
// TR1: the deadline and the created revision of a node are in a note beside the version
// of its key. A client of the v3 API that writes the key writes no note, and so makes a
// new node without a deadline.
// TR2: the change that a request made can be read later from the history: from the note
// beside the first event of its revision, and from the keys before and after it.
// TR3: if both a key and its marker exist, the node is a directory, and the file is
// hidden. If a key has no marker but other keys below it, the node is a file, and what
// is below it is hidden.
package tree

import (
	"fmt"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
)

// Node is a file or a directory. The root has no revisions.
type Node struct {
	Path     string
	Dir      bool
	Value    string
	Created  mvcc.Revision
	Modified mvcc.Revision
	Deadline int64 // in nanoseconds since 1970; 0 is none
	Nodes    []Node
}

// Change is the change of one node. The removal of a directory is one change, whatever
// was in it.
type Change struct {
	Action   string // see the constants below
	Refresh  bool   // only the deadline has changed, and watches do not report it
	Revision mvcc.Revision
	Node     *Node // without a value if the node was removed
	Prev     *Node // nil if the node did not exist; without child nodes
}

// Actions of the v2 API.
const (
	ActionSet              = "set"
	ActionCreate           = "create"
	ActionUpdate           = "update"
	ActionCompareAndSwap   = "compareAndSwap"
	ActionDelete           = "delete"
	ActionCompareAndDelete = "compareAndDelete"
	ActionExpire           = "expire"
)

// Error codes of the v2 API.
const (
	KeyNotFound   = 100
	CompareFailed = 101
	NotFile       = 102
	NotDirectory  = 104
	KeyExists     = 105
	RootReadOnly  = 107
	NotEmpty      = 108
	EventsCleared = 401
)

// Error is the refusal of a request.
type Error struct {
	Code  int
	Cause string // usually a path
	Index mvcc.Revision
}

func (e *Error) Error() string {
	return fmt.Sprintf("tree: error %d (%s) at revision %d", e.Code, e.Cause, e.Index)
}

func must(ok bool, invariant string) {
	if !ok {
		panic("tree: broken invariant: " + invariant)
	}
}
