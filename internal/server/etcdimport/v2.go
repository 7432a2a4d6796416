package etcdimport

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/backup/etcdwal"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// v2Keys is the directory of the keys in etcd's store for the v2 API. Its other
// directories contain members and users.
const v2Keys = "/1"

// v2AuthEnabled is the node that says whether the v2 API requires authentication.
const v2AuthEnabled = "/2/enabled"

// v2Store is the store of the v2 API in etcd 3.4 and 3.5. It is not in the database: etcd periodically writes it to a
// snapshot file, and keeps later changes in its log. They are applied to a separate state machine, whose revision is
// always etcd's store index plus one, because requests in the log refer to that index.
type v2Store struct {
	machine *state.Machine
	loader  *state.Loader
	after   uint64 // index of the last entry that the snapshot contains
	next    uint64 // index of the store after its next change
}

// openV2Store reads the newest snapshot in a directory that is not newer than an entry.
func openV2Store(dir string, last uint64) (*v2Store, error) {
	machine, err := state.Open(state.Options{Memory: state.NewMemory()})
	if err != nil {
		return nil, err
	}
	s := &v2Store{machine: machine, next: 1}
	if s.loader, err = machine.Load(); err != nil {
		return nil, err
	}
	snapshot, err := readV2Snapshot(dir, last)
	if err != nil {
		return nil, err
	}
	s.after = snapshot.after
	if snapshot.Root == nil {
		return s, nil
	}
	if err := s.fill(snapshot.Root, snapshot.CurrentIndex); err != nil {
		return nil, fmt.Errorf("load the snapshot in %s: %w", dir, err)
	}
	return s, nil
}

func (s *v2Store) close() error {
	s.loader.Close()
	return s.machine.Close()
}

// v2Node is a node in a snapshot.
type v2Node struct {
	Path          string
	CreatedIndex  uint64
	ModifiedIndex uint64
	ExpireTime    time.Time
	Value         string
	Children      map[string]*v2Node // nil in a file
}

// v2Snapshot is the content of a snapshot file. The zero value is the store before the first entry.
type v2Snapshot struct {
	Root         *v2Node
	CurrentIndex uint64 // the v2 store's index

	after uint64 // index of the last entry that the snapshot contains
}

// readV2Snapshot reads the newest snapshot in a directory that is not newer than an entry.
func readV2Snapshot(dir string, last uint64) (s v2Snapshot, err error) {
	entries, err := os.ReadDir(dir) // sorted by term and index
	if err != nil {
		return s, err
	}
	for _, e := range slices.Backward(entries) {
		var term, index uint64
		n, _ := fmt.Sscanf(e.Name(), "%016x-%016x.snap", &term, &index)
		if n != 2 || filepath.Ext(e.Name()) != ".snap" || index > last {
			continue
		}
		file := filepath.Join(dir, e.Name())
		if err := s.read(file); err != nil {
			return s, fmt.Errorf("read %s: %w", file, err)
		}
		s.after = index
		break
	}
	return s, nil
}

func (s *v2Snapshot) read(file string) error {
	b, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	var crc uint64
	var data, text []byte
	ok := etcdfile.Fields(b, func(f etcdfile.Field) {
		switch f.Number {
		case 1:
			crc = f.Uint
		case 2:
			data = f.Bytes
		}
	})
	if !ok || crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)) != uint32(crc) {
		return errors.New("the checksum does not match")
	}
	etcdfile.Fields(data, func(f etcdfile.Field) {
		if f.Number == 1 {
			text = f.Bytes
		}
	})
	if err := json.Unmarshal(text, s); err != nil {
		return err
	}
	if s.Root == nil {
		return errors.New("it has no keys")
	}
	return nil
}

// fill loads the nodes below root. They have their index in etcd plus one as revision.
func (s *v2Store) fill(root *v2Node, index uint64) error {
	var records []state.Record
	var add func(n *v2Node)
	add = func(n *v2Node) {
		for _, child := range n.Children {
			node := state.Node{
				Path: child.Path, Dir: child.Children != nil, Value: child.Value,
				Created: state.Revision(child.CreatedIndex + 1), Modified: state.Revision(child.ModifiedIndex + 1),
			}
			if !child.ExpireTime.IsZero() {
				node.Deadline = child.ExpireTime.UnixNano()
			}
			records = append(records, node.Record())
			add(child)
		}
	}
	add(root)
	slices.SortFunc(records, func(a, b state.Record) int {
		return cmp.Or(cmp.Compare(a.Revision, b.Revision), strings.Compare(string(a.Key), string(b.Key)))
	})
	for i := range records {
		if i > 0 && records[i].Revision == records[i-1].Revision {
			records[i].Sub = records[i-1].Sub + 1
		}
		if err := s.loader.Add(&records[i]); err != nil {
			return err
		}
	}
	s.next = index + 1
	return s.loader.Compact(state.Revision(index + 1)) // it sets the revision
}

// v2Request is a request to the v2 store.
type v2Request struct {
	method, path, value     string
	dir, recursive, refresh bool
	hasPrevExist, prevExist bool
	prevValue               string
	prevIndex               uint64
	deadline, time          int64 // in nanoseconds since 1970
}

// parseV2Request returns the request to the v2 store in an entry. It returns false if the
// entry contains a request of the v3 API. Both are messages that begin with a number, but
// only the former have a second field, which is the method.
func parseV2Request(entry []byte) (q v2Request, ok bool) {
	ok = etcdfile.Fields(entry, func(f etcdfile.Field) {
		if f.Number == 2 {
			q.method = string(f.Bytes)
		}
	})
	if !ok || !slices.Contains([]string{"PUT", "POST", "DELETE", "QGET", "SYNC"}, q.method) {
		return v2Request{}, false // return early: copying the other fields would copy a whole v3 request
	}
	etcdfile.Fields(entry, func(f etcdfile.Field) {
		switch f.Number {
		case 3:
			q.path = string(f.Bytes)
		case 4:
			q.value = string(f.Bytes)
		case 5:
			q.dir = f.Uint != 0
		case 6:
			q.prevValue = string(f.Bytes)
		case 7:
			q.prevIndex = f.Uint
		case 8:
			q.hasPrevExist, q.prevExist = true, f.Uint != 0
		case 9:
			q.deadline = int64(f.Uint)
		case 12:
			q.recursive = f.Uint != 0
		case 15:
			q.time = int64(f.Uint)
		case 17:
			q.refresh = f.Uint != 0
		}
	})
	return q, true
}

// change returns the change of the tree that a request stands for.
func (q *v2Request) change(next uint64) state.TreeRequest {
	conditional := q.prevValue != "" || q.prevIndex != 0
	c := state.TreeRequest{Path: q.path, Value: q.value, Dir: q.dir, Deadline: q.deadline, Refresh: q.refresh}
	if q.prevIndex != 0 {
		c.PrevIndex = q.prevIndex + 1 // see v2Store
	}
	c.PrevValue = q.prevValue
	switch {
	case q.method == "DELETE" && conditional:
		c.Op = state.TreeCompareAndDelete
	case q.method == "DELETE":
		c.Op, c.Recursive, c.Dir = state.TreeDelete, q.recursive, q.dir || q.recursive
	case q.method == "POST":
		c.Op, c.Path = state.TreeCreate, path.Join(q.path, fmt.Sprintf("%020d", next))
	case q.hasPrevExist && !q.prevExist:
		c.Op = state.TreeCreate
	case conditional:
		c.Op = state.TreeCompareAndSwap
	case q.hasPrevExist:
		c.Op = state.TreeUpdate
	default:
		c.Op = state.TreeSet
	}
	return c
}

// request applies a request.
func (s *v2Store) request(q *v2Request) error {
	switch q.method {
	case "QGET":
		return nil
	case "SYNC":
		return s.expire(q.time)
	}
	c := q.change(s.next)
	if !c.Valid() || c.Path == v2Keys { // etcd refuses changes of the root
		return nil
	}
	return s.apply(state.Command{Kind: state.Tree, Encoded: c.Append(nil)})
}

// expire removes the nodes whose deadlines have passed.
func (s *v2Store) expire(now int64) error {
	if err := s.loader.Commit(); err != nil {
		return err
	}
	q := state.TreeRequest{Op: state.TreeExpire}
	for d := range s.machine.View().Deadlines() {
		if d.At > now {
			break
		}
		q.Expired = append(q.Expired, d)
	}
	if len(q.Expired) == 0 {
		return nil
	}
	return s.apply(state.Command{Kind: state.Tree, Encoded: q.Append(nil)})
}

// membership applies a change of the members, which are in the same store. Only its index
// matters here.
func (s *v2Store) membership(e etcdwal.Entry) error {
	changes := 1
	if c, _ := parseMemberChange(e.Data); c.kind == removeMember {
		changes = 2 // the member is deleted, and its id recorded
	}
	for range changes {
		if err := s.apply(state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("members")}}); err != nil {
			return err
		}
	}
	return nil
}

func (s *v2Store) apply(c state.Command) error {
	c.Principal = state.Cluster
	out, err := s.loader.Apply(c)
	s.next = uint64(out.Revision)
	return err
}

// describe reports whether clients have stored keys, and whether they must authenticate.
func (s *v2Store) describe() (hasKeys, authenticates bool, err error) {
	if err := s.loader.Commit(); err != nil {
		return false, false, err
	}
	read := func(path string) state.Node {
		n, _, failed := s.machine.View().Node(path, false)
		if !errors.As(failed, new(*state.TreeError)) {
			err = errors.Join(err, failed)
		}
		return n
	}
	hasKeys, authenticates = len(read(v2Keys).Nodes) > 0, read(v2AuthEnabled).Value == "true"
	return hasKeys, authenticates, err
}

// copyTo creates the keys in another state. It returns how many there were, and the paths of
// those that could not be created, because a key of the v3 API is in their place.
func (s *v2Store) copyTo(l *state.Loader) (copied int, conflicts []string, err error) {
	if err := s.loader.Commit(); err != nil {
		return 0, nil, err
	}
	root, _, err := s.machine.View().Node(v2Keys, true)
	if missing := (*state.TreeError)(nil); errors.As(err, &missing) {
		return 0, nil, nil
	}
	if err != nil {
		return 0, nil, err
	}
	var create func(n *state.Node) error
	create = func(n *state.Node) error {
		c := state.TreeRequest{Op: state.TreeCreate, Path: strings.TrimPrefix(n.Path, v2Keys), Value: n.Value, Dir: n.Dir, Deadline: n.Deadline}
		needsOwnKey := !n.Dir || len(n.Nodes) == 0 || n.Deadline != 0
		if c.Path != "" && needsOwnKey {
			out, err := l.Apply(state.Command{Kind: state.Tree, Principal: state.Cluster, Encoded: c.Append(nil)})
			if err != nil {
				return err
			}
			if out.Refusal != nil {
				conflicts = append(conflicts, c.Path)
				return nil
			}
			copied++
		}
		for i := range n.Nodes {
			if err := create(&n.Nodes[i]); err != nil {
				return err
			}
		}
		return nil
	}
	err = create(&root)
	return copied, conflicts, err
}
