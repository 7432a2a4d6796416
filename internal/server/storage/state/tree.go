package state

import (
	"errors"
	"iter"
	"math"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/tree"
)

// The v2 API presents the keys as a tree of files and directories. Its rules are in
// package tree.
type (
	// TreeRequest changes the tree.
	TreeRequest = tree.Request
	// TreeOp is the operation of a TreeRequest.
	TreeOp = tree.Op
	// TreeError is the reason for refusing a TreeRequest or a read of the tree.
	TreeError = tree.Error
	// TreeChange is the change of one node.
	TreeChange = tree.Change
	// TreePage is some of the changes of a revision.
	TreePage = tree.Page
	// Node is a file or a directory of the tree.
	Node = tree.Node
	// Deadline is the time at which a node is removed.
	Deadline = tree.Deadline
)

const (
	TreeSet              = tree.Set
	TreeCreate           = tree.Create
	TreeUpdate           = tree.Update
	TreeCompareAndSwap   = tree.CompareAndSwap
	TreeCreateInOrder    = tree.CreateInOrder
	TreeDelete           = tree.Delete
	TreeCompareAndDelete = tree.CompareAndDelete
	TreeExpire           = tree.Expire
)

// TreeRoot is the path of the root directory, which always exists.
const TreeRoot = tree.Root

// TreeChangesKept is the number of recent revisions whose changes a client of the v2
// API can request, unless they are compacted.
const TreeChangesKept = 1000

// Node returns the node at a path and the revision at which it was read. That is
// newer than the view if the view's own revision is compacted. A directory contains
// its children, or everything below it, in the order of their paths. The error is a
// *TreeError or a failure of the table.
func (v *View) Node(path string, recursive bool) (Node, Revision, error) {
	return v.AdmittedNode(path, recursive, nil)
}

// AdmittedNode is Node, but calls admit before it lists a directory, and returns its
// error. It may call admit again after a success.
func (v *View) AdmittedNode(path string, recursive bool, admit func() error) (Node, Revision, error) {
	type response struct {
		node Node
		at   Revision
	}
	a, err := Newest(v, func(v *View) (response, error) {
		n, err := tree.Get(v.keys, path, recursive, admit)
		if v.keys.Overtaken() {
			err = mvcc.ErrOvertaken
		}
		return response{n, v.Revision}, err
	})
	return a.node, a.at, err
}

// OldestTreeChange returns the oldest revision at which a watch of the tree can start.
// A watch that has started may fall behind it.
func (v *View) OldestTreeChange() Revision {
	return max(v.Revision-TreeChangesKept+1, v.Compacted+1, 1)
}

// TreeChanges returns the changes of the tree at a revision: the change that a
// TreeRequest made, or one for each key that another command wrote. For a future
// revision it returns nothing. If the revision is compacted, also while it is read,
// the error is a *TreeError.
func (v *View) TreeChanges(at Revision) (changes []TreeChange, err error) {
	page, err := v.TreePage(at, 0, math.MaxInt, nil)
	return page.Changes, err
}

// TreePage is TreeChanges for about bytesMax of the changes. from is 0, or Next of the previous
// page. If wanted is not nil, changes of paths that it rejects may be omitted.
func (v *View) TreePage(at Revision, from int32, bytesMax int, wanted func(path string) bool) (TreePage, error) {
	return Newest(v, func(v *View) (page TreePage, err error) {
		switch {
		case at > v.Revision:
		case at <= v.Compacted:
			err = mvcc.ErrOvertaken
		default:
			page, err = tree.Changes(v.keys, mvcc.Position{Main: at, Sub: from}, bytesMax, wanted)
		}
		if errors.Is(err, mvcc.ErrOvertaken) {
			err = &TreeError{Code: tree.EventsCleared, Index: v.Revision}
		}
		return page, err
	})
}

// Deadlines yields the deadlines of all nodes, the earliest first.
func (v *View) Deadlines() iter.Seq[Deadline] { return v.deadlines.All() }

// Expires reports whether a key, or a directory above it, has a deadline.
func Expires(keys Keys, key []byte) bool { return tree.Expires(keys, key) }

// SameDeadlines reports whether two views have the same deadlines. It may return false
// although they are equal.
func (v *View) SameDeadlines(other *View) bool { return v.deadlines == other.deadlines }

func (b *batch) changeTree(encoded []byte) (Outcome, error) {
	q, ok := tree.ParseRequest(encoded)
	if !ok || (q.NoMarkers && b.next.Format < adminFormat) {
		return refuse(fault.Malformed), nil
	}
	q.KeepImplied = b.next.Format >= adminFormat
	if q.Op == TreeExpire {
		if b.access.restricted { // only the leader proposes that
			return refuse(fault.PermissionRefused), nil
		}
		return b.expireNodes(q.Expired)
	}
	if err := b.access.treeRequest(&q); err != nil {
		return refused(err)
	}
	plan, err := tree.PlanRequest(b.keys.View(), &q)
	if refused, ok := err.(*TreeError); ok {
		return Outcome{Refusal: fault.TreeRefused, TreeError: refused}, nil
	}
	if err != nil {
		return Outcome{}, err
	}

	if err := b.access.tree(q.Path, plan); err != nil {
		return refused(err)
	}

	if err := b.execute(plan); err != nil {
		return Outcome{}, err
	}

	o := Outcome{Events: b.seal()}
	if b.needsOutcomes {
		change, err := plan.Change()
		if err != nil {
			return Outcome{}, err
		}
		o.Change = &change
	}
	return o, nil
}

// expireNodes removes nodes whose deadlines have passed, each at its own revision. It
// skips nodes whose deadline was changed since the leader proposed the command.
func (b *batch) expireNodes(expired []Deadline) (Outcome, error) {
	from := len(b.events)
	nodes := 0
	for _, d := range expired {
		plan, ok := tree.PlanExpiry(b.keys.View(), d)
		if !ok {
			continue
		}
		if err := b.execute(plan); err != nil {
			return Outcome{}, err
		}
		b.seal()
		nodes++
	}
	return Outcome{Events: b.events[from:len(b.events):len(b.events)], ExpiredNodes: nodes}, nil
}

// execute makes the changes of a plan.
func (b *batch) execute(p tree.Plan) error {
	b.keys.Note(p.Note)
	for i, w := range p.Writes {
		if w.Delete {
			_, err := b.keys.DeleteRange(Span{Key: []byte(w.Key), End: []byte(w.End)}, func(key string, p mvcc.Pair) error {
				b.detach(key, p)
				return nil
			})
			if err != nil {
				return err
			}
			continue
		}
		key := b.store([]byte(w.Key), []byte(w.Value), 0)
		if i == 0 { // the note belongs to the first change
			b.next.deadlines = b.next.deadlines.With(key, p.Note)
		}
	}
	return nil
}
