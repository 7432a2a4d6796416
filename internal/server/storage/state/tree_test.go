package state_test

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/tree"
	"github.com/kvorum/kvorum/internal/testenv"
)

// note is the model of the note beside a key.
type note struct{ created, deadline int64 }

type kind string

const (
	isMissing kind = "nothing"
	isFile    kind = "file"
	isDir     kind = "directory"
	isImplied kind = "implied directory"
)

func (k kind) dir() bool { return k == isDir || k == isImplied }

// nodes is a simple model of the tree, which visits all keys for every request.
type nodes struct {
	keys  map[string]*mvccpb.KeyValue
	notes map[string]note
}

func (t *attempt) nodes() nodes { return nodes{t.keys, t.notes} }

func (m *model) nodesAt(rev int64) nodes { return nodes{m.at[rev], m.notes[rev]} }

func (n nodes) kind(path string) kind {
	switch {
	case path == "/" || n.keys[path+"/"] != nil:
		return isDir
	case n.keys[path] != nil:
		return isFile
	}
	for key := range n.keys {
		if strings.HasPrefix(key, path+"/") {
			return isImplied
		}
	}
	return isMissing
}

func validPath(path string) bool {
	if path == "/" {
		return true
	}
	segments := strings.Split(path, "/")
	return segments[0] == "" && len(segments) > 1 && !slices.ContainsFunc(segments[1:], func(s string) bool {
		return s == "" || s == "." || s == ".."
	})
}

func ancestors(path string) (all []string) {
	segments := strings.Split(path, "/")
	for i := 2; i < len(segments); i++ {
		all = append(all, strings.Join(segments[:i], "/"))
	}
	return all
}

// blocked returns the first ancestor of a path that is a file, or "".
func (n nodes) blocked(path string) string {
	for _, a := range ancestors(path) {
		if n.kind(a) == isFile {
			return a
		}
	}
	return ""
}

// missing returns the first path that does not exist among the ancestors of a path and the path
// itself, or "".
func (n nodes) missing(path string) string {
	for _, a := range append(ancestors(path), path) {
		if n.kind(a) == isMissing {
			return a
		}
	}
	return ""
}

func (n nodes) node(path string) state.Node {
	switch n.kind(path) {
	case isImplied:
		var oldest int64
		for key, kv := range n.keys {
			if strings.HasPrefix(key, path+"/") && (oldest == 0 || kv.CreateRevision < oldest) {
				oldest = kv.CreateRevision
			}
		}
		return state.Node{Path: path, Dir: true, Created: state.Revision(oldest), Modified: state.Revision(oldest)}
	case isDir:
		d := state.Node{Path: path, Dir: true}
		if path != "/" {
			d.Created = state.Revision(n.keys[path+"/"].CreateRevision)
			d.Modified, d.Deadline = d.Created, n.notes[path+"/"].deadline
		}
		return d
	}
	kv := n.keys[path]
	return state.Node{
		Path: path, Value: string(kv.Value), Modified: state.Revision(kv.ModRevision),
		Created: state.Revision(cmp.Or(n.notes[path].created, kv.ModRevision)), Deadline: n.notes[path].deadline,
	}
}

func (n nodes) list(path string, recursive bool) state.Node {
	d := n.node(path)
	if !d.Dir {
		return d
	}
	prefix := strings.TrimSuffix(path, "/") + "/"
	names := map[string]bool{}
	for key := range n.keys {
		if rest, ok := strings.CutPrefix(key, prefix); ok {
			name, _, _ := strings.Cut(rest, "/")
			names[name] = true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		child := prefix + name
		switch {
		case name == "" || !validPath(child):
		case recursive:
			d.Nodes = append(d.Nodes, n.list(child, true))
		default:
			d.Nodes = append(d.Nodes, n.node(child))
		}
	}
	return d
}

// treeChanges returns the changes of the tree by a command that is not a TreeRequest.
func (t *attempt) treeChanges() (changes []state.TreeChange) {
	before, after := t.model.nodesAt(t.model.revision()), t.nodes()
	see := func(n nodes, path string) kind {
		if n.blocked(path) != "" {
			return isMissing
		}
		return n.kind(path)
	}
	for _, e := range t.events {
		path, marker := strings.CutSuffix(string(e.pair.Key), "/")
		if path == "" || path == "/" || !validPath(path) {
			continue
		}
		was, is := see(before, path), see(after, path)
		c := state.TreeChange{Action: "set", Revision: state.Revision(t.revision())}
		var n state.Node
		switch {
		case marker && e.deleted && was.dir() && !is.dir(), !marker && e.deleted && was == isFile:
			c.Action = "delete"
			old := before.node(path)
			n = state.Node{Path: path, Dir: old.Dir, Created: old.Created, Modified: c.Revision}
		case e.deleted:
			continue
		case marker && was == isDir && is == isDir:
			c.Action = "update"
			n = after.node(path)
			n.Modified = c.Revision
		case marker && was != isImplied && is == isDir, !marker && is == isFile:
			n = after.node(path)
		default:
			continue
		}
		c.Node = &n
		if was != isMissing {
			prev := before.node(path)
			c.Prev = &prev
		}
		changes = append(changes, c)
	}
	return changes
}

// applyNodes applies an encoded TreeRequest.
func (m *model) applyNodes(encoded []byte) *fault.Fault {
	q, ok := tree.ParseRequest(encoded)
	if !ok {
		return fault.Malformed
	}
	if q.Op == state.TreeExpire {
		for _, d := range q.Expired {
			m.expireNode(d)
		}
		return nil
	}
	t := m.attempt()
	code, cause := t.applyNode(&q)
	if code != 0 {
		m.nodeError = &state.TreeError{Code: code, Cause: cause, Index: state.Revision(m.revision())}
		return fault.TreeRefused
	}
	m.change = t.reported
	t.commit()
	return nil
}

func (m *model) expireNode(d state.Deadline) {
	t := m.attempt()
	if d.At == 0 || t.notes[d.Key].deadline != d.At {
		return
	}
	path, marker := strings.CutSuffix(d.Key, "/")
	if marker || t.nodes().kind(path) == isFile {
		t.removeNode("expire", path, marker)
	} else {
		t.doDelete(&pb.DeleteRangeRequest{Key: []byte(d.Key)})
	}
	t.commit()
}

func (t *attempt) applyNode(q *state.TreeRequest) (code int, cause string) {
	n, path := t.nodes(), q.Path
	next := state.Revision(t.model.revision() + 1)
	if path == "/" && q.Op == state.TreeCompareAndDelete {
		return 102, ""
	}
	if path == "/" && q.Op != state.TreeCreateInOrder {
		return 107, "/"
	}
	if q.Op == state.TreeCreateInOrder {
		path = strings.TrimSuffix(path, "/") + fmt.Sprintf("/%020d", next)
	}
	// Set and create also create missing ancestors; the others require that the node exists.
	missing, blocked := n.missing(path), n.blocked(path)
	makes := q.Op == state.TreeSet && !q.Refresh || q.Op == state.TreeCreate || q.Op == state.TreeCreateInOrder
	if blocked != "" {
		return 104, blocked
	}
	if missing != "" && !makes {
		return 100, missing
	}
	was := n.kind(path)
	old := note{}
	if was == isFile {
		old = t.notes[path]
		old.created = cmp.Or(old.created, t.keys[path].ModRevision)
	}
	value := q.Value
	if q.Refresh && was == isFile {
		value = string(t.keys[path].Value)
	}

	switch q.Op {
	case state.TreeSet:
		if was.dir() {
			return 102, path
		}
		t.putNode("set", path, q.Dir, value, note{int64(next), q.Deadline}, q.Refresh)
	case state.TreeCreate, state.TreeCreateInOrder:
		if was != isMissing {
			return 105, path
		}
		t.putNode("create", path, q.Dir, q.Value, note{int64(next), q.Deadline}, false)
	case state.TreeUpdate:
		if was.dir() && q.Value != "" && !q.Refresh {
			return 102, path
		}
		t.putNode("update", path, was.dir(), value, note{old.created, q.Deadline}, q.Refresh)
	case state.TreeCompareAndSwap, state.TreeCompareAndDelete:
		if was.dir() {
			return 102, path
		}
		var wrong []string
		kv := t.keys[path]
		if q.PrevValue != "" && q.PrevValue != string(kv.Value) {
			wrong = append(wrong, fmt.Sprintf("[%s != %s]", q.PrevValue, kv.Value))
		}
		if q.PrevIndex != 0 && q.PrevIndex != uint64(kv.ModRevision) {
			wrong = append(wrong, fmt.Sprintf("[%d != %d]", q.PrevIndex, kv.ModRevision))
		}
		if len(wrong) > 0 {
			return 101, strings.Join(wrong, " ")
		}
		if q.Op == state.TreeCompareAndSwap {
			t.putNode("compareAndSwap", path, false, value, note{old.created, q.Deadline}, q.Refresh)
		} else {
			t.removeNode("compareAndDelete", path, false)
		}
	case state.TreeDelete:
		if was.dir() && !q.Recursive {
			if !q.Dir {
				return 102, path
			}
			for key := range t.keys {
				if strings.HasPrefix(key, path+"/") && key != path+"/" {
					return 108, path
				}
			}
		}
		t.removeNode("delete", path, q.Recursive)
	}
	return 0, ""
}

func (t *attempt) putNode(action, path string, dir bool, value string, with note, refresh bool) {
	before := t.model.nodesAt(t.model.revision())
	key := path
	if dir {
		key, value, with.created = path+"/", "", 0
	}
	t.doPut(&pb.PutRequest{Key: []byte(key), Value: []byte(value)})
	t.notes[key] = with
	if dir && before.kind(path) == isFile {
		t.doDelete(&pb.DeleteRangeRequest{Key: []byte(path)})
	}
	for _, a := range ancestors(path) {
		if t.keys[a+"/"] == nil && (t.model.format < 9 || before.kind(a) != isImplied) {
			t.doPut(&pb.PutRequest{Key: []byte(a + "/")})
		}
	}
	n := t.nodes().node(path)
	n.Modified = state.Revision(t.revision())
	t.reported = &state.TreeChange{Action: action, Refresh: refresh, Revision: n.Modified, Node: &n}
	if before.kind(path) != isMissing {
		prev := before.node(path)
		t.reported.Prev = &prev
	}
}

func (t *attempt) removeNode(action, path string, all bool) {
	prev := t.nodes().node(path)
	switch was := t.nodes().kind(path); {
	case was.dir() && all:
		t.doDelete(&pb.DeleteRangeRequest{Key: []byte(path + "/"), RangeEnd: []byte(path + "0")})
		t.doDelete(&pb.DeleteRangeRequest{Key: []byte(path)})
	case was.dir():
		t.doDelete(&pb.DeleteRangeRequest{Key: []byte(path + "/")})
	default:
		t.doDelete(&pb.DeleteRangeRequest{Key: []byte(path)})
		if all {
			t.doDelete(&pb.DeleteRangeRequest{Key: []byte(path + "/"), RangeEnd: []byte(path + "0")})
		}
	}
	at := state.Revision(t.revision())
	t.reported = &state.TreeChange{
		Action: action, Revision: at, Prev: &prev,
		Node: &state.Node{Path: path, Dir: prev.Dir, Created: prev.Created, Modified: at},
	}
}

// The changes of all revisions can be read, also after a restart, until they are compacted. A watch can start
// at exactly the last 1,000 revisions.
func TestTreeChanges_ReadHistory(t *testing.T) {
	testenv.SingleGoroutine(t)
	b := newTestMachine(t, false)
	readable := func(at state.Revision) bool {
		t.Helper()
		changes, err := b.View().TreeChanges(at)
		var refused *state.TreeError
		if err != nil && (!errors.As(err, &refused) || refused.Code != 401) {
			t.Fatal(err)
		}
		return len(changes) == 1 && changes[0].Action == "set" && changes[0].Node.Value == fmt.Sprint(at)
	}
	last := state.Revision(1)
	for range 1200 {
		last++
		q := state.TreeRequest{Op: state.TreeSet, Path: "/a", Value: fmt.Sprint(last)}
		b.apply(t, state.Command{Kind: state.Tree, Encoded: q.Append(nil)})
		if oldest := b.View().OldestTreeChange(); oldest != max(1, last-999) {
			t.Fatalf("at %d, one may begin with %d", last, oldest)
		}
		if !readable(2) || !readable(last) || readable(1) || readable(last+1) {
			t.Fatalf("at %d, changes cannot be read", last)
		}
	}
	b.Flush()
	b.crash(t, 0)
	if !readable(2) || !readable(last) || b.View().OldestTreeChange() != last-999 {
		t.Fatal("after a restart, other changes can be read")
	}
	b.apply(t, state.Command{Kind: state.Compact, Request: &pb.CompactionRequest{Revision: int64(last - 10)}})
	for more := true; more; {
		more, _ = b.Sweep(100)
	}
	if !readable(last-9) || readable(last-10) || b.View().OldestTreeChange() != last-9 {
		t.Fatal("compacted changes can be read")
	}
}

// A key is deeper than any valid path.
func TestTree_HidesTooDeepKeys(t *testing.T) {
	testenv.SingleGoroutine(t)
	b := newTestMachine(t, false)
	deep := strings.Repeat("/a", 500_000)
	b.apply(t, state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte(deep)}})
	q := state.TreeRequest{Op: state.TreeSet, Path: deep}
	if o := b.apply(t, state.Command{Kind: state.Tree, Encoded: q.Append(nil)})[0]; o.Refusal != fault.Malformed {
		t.Fatal(o.Refusal)
	}
	if _, _, err := b.View().Node(deep, false); err == nil {
		t.Fatal("found")
	}
	if changes, err := b.View().TreeChanges(2); len(changes) != 0 || err != nil {
		t.Fatal(changes, err)
	}
	n, _, err := b.View().Node("/", true)
	levels := 0
	for ; len(n.Nodes) > 0; n = n.Nodes[0] {
		levels++
	}
	if err != nil || levels < 2000 || levels > 4000 {
		t.Fatalf("%d levels, %v", levels, err)
	}
}

// Members that differ only in the notes beside pairs have different hashes.
func TestHashPairs_IncludesNotes(t *testing.T) {
	sums := map[string]bool{}
	for _, c := range []state.Command{
		{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("/a")}},
		{Kind: state.Tree, Encoded: (&state.TreeRequest{Op: state.TreeSet, Path: "/a"}).Append(nil)},
		{Kind: state.Tree, Encoded: (&state.TreeRequest{Op: state.TreeSet, Path: "/a", Deadline: 1}).Append(nil)},
	} {
		b := newTestMachine(t, false)
		b.apply(t, c)
		hash, err := b.View().HashPairs(0)
		if err != nil {
			t.Fatal(err)
		}
		sums[fmt.Sprint(hash)], sums[fmt.Sprint("checksum ", b.View().Checksum)] = true, true
	}
	if len(sums) != 6 {
		t.Fatal(sums)
	}
}

func (r generator) path() string {
	return []string{"/a", "/a", "/b", "/a/b", "/a/b", "/a/c", "/a/b/c", "/a-b", "/_h/x", "/a/b/c/d/e"}[r.IntN(10)]
}

// nodeKey returns a key of a file, a marker, or an invalid path.
func (r generator) nodeKey() []byte {
	switch r.IntN(8) {
	case 0, 1:
		return []byte(r.path() + "/")
	case 2:
		return []byte([]string{"/", "//", "//a", "/a//b", "/a/./b", "/a/../b", "a/b", "/a/b//", "/a0", "0"}[r.IntN(10)])
	}
	return []byte(r.path())
}

func (r generator) nodeCommand(revision int64) state.Command {
	q := state.TreeRequest{Op: state.TreeOp(1 + r.IntN(8)), Path: r.path()}
	if r.IntN(30) == 0 {
		q.Path = []string{"/", "/", "", "a", "//", "/a/", "/a/.."}[r.IntN(7)]
	}
	if r.IntN(3) > 0 {
		q.Value = fmt.Sprint("v", r.IntN(10))
	}
	if r.IntN(3) == 0 {
		q.Deadline = r.Int64N(5)
	}
	q.Dir, q.Recursive, q.Refresh = r.IntN(4) == 0, r.IntN(4) == 0, r.IntN(6) == 0
	if r.IntN(2) == 0 {
		q.PrevValue = fmt.Sprint("v", r.IntN(3))
	}
	if r.IntN(3) == 0 {
		q.PrevIndex = uint64(max(0, revision-r.Int64N(4)))
	}
	if q.Op == state.TreeExpire {
		for range 1 + r.IntN(8) {
			q.Expired = append(q.Expired, state.Deadline{At: r.Int64N(5), Key: string(r.nodeKey())})
		}
	}
	return state.Command{Kind: state.Tree, Encoded: q.Append(nil)}
}

func compareNodes(t *testing.T, v *state.View, m *model, r generator) {
	t.Helper()
	n := m.nodesAt(m.revision())
	for range 3 {
		path, recursive := r.path(), r.IntN(2) == 0
		if r.IntN(4) == 0 {
			path = "/"
		}
		got, at, err := v.Node(path, recursive)
		var refused *state.TreeError
		if err != nil && !errors.As(err, &refused) {
			t.Fatal(err)
		}
		wantError := &state.TreeError{Index: state.Revision(m.revision())}
		switch missing, blocked := n.missing(path), n.blocked(path); {
		case blocked != "":
			wantError.Code, wantError.Cause = 104, blocked
		case missing != "":
			wantError.Code, wantError.Cause = 100, missing
		default:
			if d := gocmp.Diff(n.list(path, recursive), got); d != "" || at != v.Revision || err != nil {
				t.Fatalf("%s at %d of %d, %v: %s\n%v", path, at, v.Revision, err, d, slices.Sorted(maps.Keys(n.keys)))
			}
			continue
		}
		if d := gocmp.Diff(wantError, refused); d != "" {
			t.Fatalf("%s: %s", path, d)
		}
	}

	at := 1 + r.Int64N(m.revision())
	changes, err := v.TreeChanges(state.Revision(at))
	if at <= m.compacted {
		var refused *state.TreeError
		if !errors.As(err, &refused) || refused.Code != 401 || refused.Index != v.Revision {
			t.Fatalf("changes at %d of %d, compacted %d: %v, %v", at, v.Revision, m.compacted, changes, err)
		}
	} else if d := gocmp.Diff(m.changes[at], changes); d != "" || err != nil {
		t.Fatalf("changes at %d of %d, %v: %s", at, v.Revision, err, d)
	}

	var due []state.Deadline
	for key, beside := range n.notes {
		if beside.deadline != 0 {
			due = append(due, state.Deadline{At: beside.deadline, Key: key})
		}
	}
	slices.SortFunc(due, state.Deadline.Compare)
	if d := gocmp.Diff(due, slices.Collect(v.Deadlines())); d != "" {
		t.Fatal(d)
	}
}
