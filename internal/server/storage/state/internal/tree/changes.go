package tree

import (
	"errors"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
)

// Page is some of the changes of a revision.
type Page struct {
	Changes []Change
	Next    int32 // where the next page begins; 0: there is none
}

// changeBytes is the memory of a change besides its paths and values.
const changeBytes = 300

// Changes returns the changes of the tree at a revision from a position on, until they exceed
// bytesMax. If the revision was made by a request for the tree, that is one change, which the
// note describes. Otherwise each event may be a change, unless wanted rejects its path; nil
// accepts all. The error is mvcc.ErrOvertaken if the revision is compacted.
func Changes(keys mvcc.View, from mvcc.Position, bytesMax int, wanted func(path string) bool) (Page, error) {
	r := changeReader{before: keys.At(from.Main - 1), after: keys.At(from.Main), wanted: wanted}
	var failed error
	err := keys.ChangesFrom(from, func(sub int32, key []byte, deleted bool, encoded []byte) bool {
		if r.bytes > bytesMax {
			r.Next = sub
			return false
		}
		if len(encoded) > 0 {
			failed = r.readNote(key, encoded)
			return false
		}
		failed = r.readEvent(string(key), deleted)
		return failed == nil
	})
	switch {
	case errors.Is(err, fault.Compacted) || r.before.Overtaken():
		return Page{}, mvcc.ErrOvertaken
	case err == nil:
		err = failed
	}
	return r.Page, err
}

// changeReader derives changes of the tree from the events of a revision.
type changeReader struct {
	before, after mvcc.View
	wanted        func(path string) bool
	Page
	bytes int // estimated memory of the collected changes
}

// readNote adds the change that the note beside an event describes.
func (r *changeReader) readNote(key, encoded []byte) error {
	n, err := parseNote(encoded, len(key))
	if err != nil {
		return err
	}
	node := Node{Path: string(key[:n.path]), Dir: n.dir, Created: n.created, Modified: r.after.Revision, Deadline: n.deadline}
	if n.created == 0 {
		node.Created = r.after.Revision
	}
	if !n.removed() {
		if node.Value, err = lookup(r.after, node.Path).value(); err != nil {
			return err
		}
	}
	return r.add(actions[n.action], n.refresh, lookup(r.before, node.Path), node)
}

// readEvent adds the change of the tree that results from an event without a note, which
// a client of the v3 API has caused. Some events change nothing: a file may be hidden, and
// a directory without a marker may get one.
func (r *changeReader) readEvent(key string, deleted bool) error {
	path, marker, ok := parseKey(key)
	if !ok || (r.wanted != nil && !r.wanted(path)) {
		return nil
	}
	was, is := lookupVisible(r.before, path), lookupVisible(r.after, path)
	switch {
	case deleted && ((marker && was.dir() && !is.dir()) || (!marker && was.kind == file)):
		n := was.node(r.before)
		n.Modified, n.Deadline = r.after.Revision, 0
		return r.add(ActionDelete, false, was, n)
	case deleted:
		return nil
	case (marker && is.kind == directory && was.kind != implied) || (!marker && is.kind == file):
		action := ActionSet
		n := is.node(r.after)
		if was.kind == directory && marker {
			action, n.Modified = ActionUpdate, r.after.Revision
		}
		var err error
		if n.Value, err = is.value(); err != nil {
			return err
		}
		return r.add(action, false, was, n)
	}
	return nil
}

// lookupVisible is lookup, but returns a missing entry if the path is below a file.
func lookupVisible(keys mvcc.View, path string) entry {
	if a, is := blockingAncestor(keys, path); is && a.kind == file {
		return entry{path: path}
	}
	return lookup(keys, path)
}

func (r *changeReader) add(action string, refresh bool, was entry, n Node) error {
	c := Change{Action: action, Refresh: refresh, Revision: r.after.Revision, Node: &n}
	if was.kind != missing {
		prev := was.node(r.before)
		var err error
		if prev.Value, err = was.value(); err != nil {
			return err
		}
		c.Prev, r.bytes = &prev, r.bytes+len(prev.Path)+len(prev.Value)
	}
	r.Changes, r.bytes = append(r.Changes, c), r.bytes+changeBytes+len(n.Path)+len(n.Value)
	return nil
}
