package etcdsnapshot_test

import (
	"bytes"
	"compress/gzip"
	"io"
	"os"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/etcdsnapshot"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

var genesis = state.Genesis{Cluster: 1, Index: 1, Term: 1, Members: []state.Member{{ID: 1, PeerURLs: []string{"http://a"}}}}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newMachine(t testing.TB) *state.Machine {
	t.Helper()
	m, err := state.Open(state.Options{Memory: state.NewMemory()})
	check(t, err)
	t.Cleanup(func() { m.Close() })
	return m
}

// recorded returns a snapshot that etcd has written.
func recorded(t testing.TB, name string) []byte {
	t.Helper()
	f, err := os.Open("testdata/" + name)
	check(t, err)
	defer f.Close()
	z, err := gzip.NewReader(f)
	check(t, err)
	b, err := io.ReadAll(z)
	check(t, err)
	return b
}

func load(t testing.TB, file []byte) *state.Machine {
	t.Helper()
	f, err := etcdfile.Open(bytes.NewReader(file), int64(len(file)))
	check(t, err)
	m := newMachine(t)
	l, err := m.Load()
	check(t, err)
	check(t, etcdsnapshot.Load(t.Context(), f, l))
	check(t, l.Finish(genesis))
	return m
}

func save(t testing.TB, m *state.Machine) []byte {
	t.Helper()
	s, err := m.Snapshot()
	check(t, err)
	defer s.Close()
	w, err := etcdsnapshot.NewWriter(t.Context(), s)
	check(t, err)
	var b bytes.Buffer
	n, err := w.WriteTo(&b)
	check(t, err)
	if n != w.Size() || int64(b.Len()) != n {
		t.Fatalf("wrote %d bytes, returned %d, announced %d", b.Len(), n, w.Size())
	}
	return b.Bytes()
}

// content is what a restore has to keep.
type content struct {
	Revision, Compacted state.Revision
	Records             []state.Record
	Leases              []state.Lease
	Deadlines           []state.Deadline
	Users               []state.User
	Roles               []state.Role
	Enabled             bool
	AuthRevision        uint64
}

func contentOf(t testing.TB, m *state.Machine) content {
	t.Helper()
	s, err := m.Snapshot()
	check(t, err)
	defer s.Close()
	v := m.View()
	c := content{
		Revision: s.Revision, Compacted: s.Compacted,
		Leases: slices.Collect(v.Leases()), Deadlines: slices.Collect(v.Deadlines()),
		Users: v.Users().Users(), Roles: v.Users().Roles(), Enabled: v.Users().Enabled(), AuthRevision: uint64(v.Users().Revision()),
	}
	for i := range c.Leases {
		c.Leases[i].Since = 0 // other clusters have other indexes
	}
	for i := range c.Users {
		c.Users[i].Credential = 0 // of logins, which end with a restore
	}
	check(t, s.Records(func(r *state.Record) bool {
		one := *r
		one.Key, one.Value, one.Note = bytes.Clone(r.Key), bytes.Clone(r.Value), bytes.Clone(r.Note)
		c.Records = append(c.Records, one)
		return true
	}))
	return c
}

// The hashes are those that the same etcd returned for HashKV before the snapshot.
func TestLoad_KeepsWhatEtcdHasSaved(t *testing.T) {
	for _, name := range []string{"etcd-3.4.db.gz", "etcd-3.7.db.gz"} {
		t.Run(name, func(t *testing.T) {
			m := load(t, recorded(t, name))
			v := m.View()
			if v.Revision != 72 || v.Compacted != 6 {
				t.Errorf("revision %d, compacted %d", v.Revision, v.Compacted)
			}
			for at, want := range map[int64]uint32{0: 73192150, 9: 4173972793} {
				if got, err := v.HashKV(at); err != nil || got.Hash != want {
					t.Errorf("hash of revision %d: %v %v, want %d", at, got, err, want)
				}
			}
			leases := []state.Lease{{ID: -5, Granted: 700}, {ID: 7, Granted: 600}}
			if d := cmp.Diff(leases, slices.Collect(v.Leases())); d != "" {
				t.Error(d)
			}
			if keys := slices.Collect(v.LeaseKeys(7)); !slices.Equal(keys, []string{"leased"}) {
				t.Errorf("keys of the lease: %q", keys)
			}
			if users := v.Users().Users(); len(users) != 1 || users[0].Name != "root" || users[0].PasswordHash == "" || !users[0].Has("root") {
				t.Errorf("users: %v", users)
			}
			if d := cmp.Diff(contentOf(t, m), contentOf(t, load(t, save(t, m)))); d != "" {
				t.Errorf("saved and loaded again: %s", d)
			}
		})
	}
}

// store is a machine that applies commands.
type store struct {
	*state.Machine
	t     *testing.T
	index state.Index
}

func newStore(t *testing.T) *store {
	t.Helper()
	g := genesis
	g.Format = state.Format
	s := &store{newMachine(t), t, g.Index}
	check(t, s.Bootstrap(g))
	return s
}

func (s *store) apply(kind state.Kind, request proto.Message) {
	s.t.Helper()
	s.command(state.Command{Kind: kind, Request: request})
}

func (s *store) tree(q state.TreeRequest) {
	s.t.Helper()
	s.command(state.Command{Kind: state.Tree, Encoded: q.Append(nil)})
}

func (s *store) command(c state.Command) {
	s.t.Helper()
	encoded, err := c.Append(nil)
	check(s.t, err)
	s.index++
	out, err := s.Apply([]state.Entry{{Index: s.index, Term: 1, Commands: [][]byte{encoded}}})
	check(s.t, err)
	if out[0].Refusal != nil {
		s.t.Fatal(out[0].Refusal)
	}
}

// What only kvorum has survives too: directories and deadlines of the v2 API, and roles
// for guests.
func TestSave_KeepsNotes(t *testing.T) {
	m := newStore(t)
	m.tree(state.TreeRequest{Op: state.TreeSet, Path: "/a/b", Value: "1"})
	m.tree(state.TreeRequest{Op: state.TreeSet, Path: "/a/c", Value: "2", Deadline: 1 << 60})
	m.tree(state.TreeRequest{Op: state.TreeSet, Path: "/d", Dir: true, Deadline: 1 << 61})
	m.apply(state.Compact, &pb.CompactionRequest{Revision: 2})
	m.tree(state.TreeRequest{Op: state.TreeDelete, Path: "/a", Recursive: true})
	m.apply(state.Auth, &commandpb.AuthRequest{Changes: []*commandpb.AuthChange{
		{Op: commandpb.AuthChange_ADD_ROLE, Role: "guest", Guest: true},
		{Op: commandpb.AuthChange_ADD_USER, User: "u", NoPassword: true},
		{Op: commandpb.AuthChange_ADD_TOKEN_KEY, Secret: []byte("never written"), Created: 1},
	}})

	file := save(t, m.Machine)
	if bytes.Contains(file, []byte("never written")) {
		t.Error("the file contains a key that signs tokens")
	}
	restored := load(t, file)
	if d := cmp.Diff(contentOf(t, m.Machine), contentOf(t, restored)); d != "" {
		t.Error(d)
	}
	for at := m.View().Compacted + 1; at <= m.View().Revision; at++ {
		want, err := m.View().TreeChanges(at)
		check(t, err)
		if got, err := restored.View().TreeChanges(at); err != nil || !cmp.Equal(want, got) {
			t.Errorf("changes at %d: %v %v, want %v", at, got, err, want)
		}
	}
	if len(slices.Collect(restored.View().Deadlines())) != 1 {
		t.Error("the deadline of /d is missing")
	}
}

// A damaged or hostile file ends in an error.
func FuzzLoad(f *testing.F) {
	for _, name := range []string{"etcd-3.4.db.gz", "etcd-3.7.db.gz"} {
		f.Add(recorded(f, name), uint32(3*4096+40), byte(1))
	}
	f.Fuzz(func(t *testing.T, b []byte, at uint32, change byte) {
		if len(b) == 0 {
			return
		}
		b = bytes.Clone(b)
		b[int(at)%len(b)] ^= change
		file, err := etcdfile.Open(bytes.NewReader(b), int64(len(b)))
		if err != nil {
			return
		}
		m := newMachine(t)
		l, err := m.Load()
		check(t, err)
		defer l.Close()
		if etcdsnapshot.Load(t.Context(), file, l) != nil || l.Finish(genesis) != nil {
			return
		}
		save(t, m)
	})
}
