package tree

import (
	"fmt"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
)

// Write sets a key, or deletes one or several.
type Write struct {
	Key    string
	End    string // with Delete: if not "", delete the keys in [Key, End)
	Value  string
	Delete bool
}

// Plan contains the writes for a request. They are made at one revision, the one after
// the view's.
type Plan struct {
	Note   string  // stored beside the first event
	Writes []Write // the first one always changes a key

	change Change
	prev   entry
}

// PlanRequest returns the plan for a request. The error is an *Error if the request is
// refused, and otherwise a failure of the table.
func PlanRequest(keys mvcc.View, q *Request) (Plan, error) {
	p := &planner{keys: keys, next: keys.Revision + 1}
	if err := p.request(q); err != nil {
		return Plan{}, err
	}
	return p.plan, nil
}

// PlanExpiry returns the plan for removing a node at its deadline. It returns false if the
// node has another deadline by now, or does not exist.
func PlanExpiry(keys mvcc.View, d Deadline) (Plan, bool) {
	path, marker, ok := parseKey(d.Key)
	at := noteOf(keys.Get([]byte(d.Key)), len(d.Key)).deadline
	if !ok || at == 0 || at != d.At {
		return Plan{}, false
	}
	p := &planner{keys: keys, next: keys.Revision + 1}
	if e := lookup(keys, path); e.kind == file || marker {
		p.remove(ActionExpire, e, marker)
	} else {
		p.plan.Writes = []Write{{Key: d.Key, Delete: true}} // a hidden file: the tree does not change
	}
	return p.plan, true
}

// Change returns the change of the tree that the plan makes. It may be called before or
// after the writes.
func (p *Plan) Change() (Change, error) {
	c := p.change
	if c.Prev != nil {
		value, err := p.prev.value()
		if err != nil {
			return Change{}, err
		}
		prev := *c.Prev
		prev.Value = value
		c.Prev = &prev
	}
	return c, nil
}

type planner struct {
	keys mvcc.View
	next mvcc.Revision
	plan Plan
}

func (p *planner) refuse(code int, cause string) error { return refuse(p.keys, code, cause) }

func (p *planner) request(q *Request) error {
	if q.Path == Root {
		switch q.Op {
		case CreateInOrder:
		case CompareAndDelete:
			return p.refuse(NotFile, "")
		default:
			return p.refuse(RootReadOnly, Root)
		}
	}
	switch q.Op {
	case Set:
		return p.set(q)
	case Create:
		return p.create(q, q.Path)
	case CreateInOrder:
		return p.create(q, child(q.Path, fmt.Sprintf("%020d", p.next)))
	case Update:
		return p.update(q)
	case CompareAndSwap:
		return p.compareAndSwap(q)
	case Delete:
		return p.delete(q)
	case CompareAndDelete:
		return p.compareAndDelete(q)
	}
	panic("tree: unknown operation in a request that was checked")
}

// target looks up a path at which a node may be created. Missing ancestors will be
// created with it, but no ancestor may be a file.
func (p *planner) target(path string) (entry, error) {
	if a, blocked := blockingAncestor(p.keys, path); blocked && a.kind == file {
		return entry{}, p.refuse(NotDirectory, a.path)
	}
	return lookup(p.keys, path), nil
}

func (p *planner) set(q *Request) error {
	e, err := p.target(q.Path)
	if err == nil && q.Refresh && e.kind == missing {
		_, err = find(p.keys, q.Path) // the error names the missing ancestor, if there is one
	}
	switch {
	case err != nil:
		return err
	case e.dir():
		return p.refuse(NotFile, q.Path)
	}
	return p.put(ActionSet, e, q, p.next)
}

func (p *planner) create(q *Request, path string) error {
	e, err := p.target(path)
	switch {
	case err != nil:
		return err
	case e.kind != missing:
		return p.refuse(KeyExists, path)
	}
	create := *q
	create.Refresh = false
	return p.put(ActionCreate, e, &create, p.next)
}

func (p *planner) update(q *Request) error {
	e, err := find(p.keys, q.Path)
	switch {
	case err != nil:
		return err
	case e.dir() && q.Value != "" && !q.Refresh:
		return p.refuse(NotFile, q.Path)
	}
	update := *q
	update.Dir = e.dir()
	return p.put(ActionUpdate, e, &update, e.created())
}

func (p *planner) compareAndSwap(q *Request) error {
	e, err := p.compare(q)
	if err != nil {
		return err
	}
	swap := *q
	swap.Dir = false
	return p.put(ActionCompareAndSwap, e, &swap, e.created())
}

// compare returns the file of a request, or an error if it does not match PrevValue and
// PrevIndex.
func (p *planner) compare(q *Request) (entry, error) {
	e, err := find(p.keys, q.Path)
	if err != nil {
		return e, err
	}
	if e.dir() {
		return e, p.refuse(NotFile, q.Path)
	}
	cause := ""
	if q.PrevValue != "" {
		value, err := e.value()
		if err != nil {
			return e, err
		}
		if value != q.PrevValue {
			cause = fmt.Sprintf("[%s != %s]", q.PrevValue, value)
		}
	}
	if index := uint64(e.pair.Mod); q.PrevIndex != 0 && q.PrevIndex != index {
		if cause != "" {
			cause += " "
		}
		cause += fmt.Sprintf("[%d != %d]", q.PrevIndex, index)
	}
	if cause != "" {
		return e, p.refuse(CompareFailed, cause)
	}
	return e, nil
}

// put plans the writes that replace e by the node of a request, with markers for missing
// ancestors.
func (p *planner) put(action string, e entry, q *Request, created mvcc.Revision) error {
	n := Node{Path: e.path, Dir: q.Dir, Created: created, Modified: p.next, Deadline: q.Deadline}
	key := e.path
	if q.Dir {
		key += "/"
		if n.Created = p.next; e.kind == directory {
			n.Created = e.pair.Create
		}
	} else if n.Value = q.Value; q.Refresh {
		var err error
		if n.Value, err = e.value(); err != nil {
			return err
		}
	}
	p.report(action, e, n, q.Refresh)
	p.plan.Writes = append(p.plan.Writes, Write{Key: key, Value: n.Value})
	if q.Dir && e.kind == file {
		p.plan.Writes = append(p.plan.Writes, Write{Key: e.path, Delete: true})
	}
	ancestors(e.path, func(a string) bool {
		if !q.NoMarkers && !p.keys.Get([]byte(a+"/")).Exists() && (!q.KeepImplied || empty(p.keys, a)) {
			p.plan.Writes = append(p.plan.Writes, Write{Key: a + "/"})
		}
		return true
	})
	return nil
}

func (p *planner) delete(q *Request) error {
	e, err := find(p.keys, q.Path)
	switch {
	case err != nil:
		return err
	case e.dir() && !q.Dir && !q.Recursive:
		return p.refuse(NotFile, q.Path)
	case e.dir() && !q.Recursive && !p.isEmpty(e):
		return p.refuse(NotEmpty, q.Path)
	}
	p.remove(ActionDelete, e, q.Recursive)
	return nil
}

func (p *planner) compareAndDelete(q *Request) error {
	e, err := p.compare(q)
	if err != nil {
		return err
	}
	p.remove(ActionCompareAndDelete, e, false)
	return nil
}

// isEmpty reports whether a directory contains no keys except its marker.
func (p *planner) isEmpty(e entry) bool {
	_, to := keysBelow(e.path)
	for range p.keys.Ascend(child(e.path, "\x00"), to) {
		return false
	}
	return true
}

// remove plans the removal of a node, with everything below it if recursive is set.
func (p *planner) remove(action string, e entry, recursive bool) {
	n := e.node(p.keys)
	n.Modified, n.Deadline = p.next, 0
	p.report(action, e, n, false)

	from, to := keysBelow(e.path)
	switch {
	case e.dir() && recursive:
		p.plan.Writes = []Write{{Key: from, End: to, Delete: true}}
		if p.keys.Get([]byte(e.path)).Exists() {
			p.plan.Writes = append(p.plan.Writes, Write{Key: e.path, Delete: true})
		}
	case e.dir():
		p.plan.Writes = []Write{{Key: from, Delete: true}}
	default:
		p.plan.Writes = []Write{{Key: e.path, Delete: true}}
		if recursive {
			p.plan.Writes = append(p.plan.Writes, Write{Key: from, End: to, Delete: true})
		}
	}
}

// report sets the change and the note of the plan, which replaces e by n.
func (p *planner) report(action string, e entry, n Node, refresh bool) {
	p.plan.change = Change{Action: action, Refresh: refresh, Revision: p.next, Node: &n}
	if p.plan.prev = e; e.kind != missing {
		prev := e.node(p.keys)
		p.plan.change.Prev = &prev
	}
	stored := note{
		action: actionOf(action), dir: n.Dir, refresh: refresh,
		path: len(n.Path), created: n.Created, deadline: n.Deadline,
	}
	if n.Created == n.Modified {
		stored.created = 0
	}
	p.plan.Note = stored.encode()
}
