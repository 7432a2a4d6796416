package member

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/consensus/peer"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/staging"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func memoryMachine(t testing.TB) *state.Machine {
	t.Helper()
	m, err := state.Open(state.Options{Memory: state.NewMemory()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	return m
}

func TestSnapshotFiles_AreKeptUntilRestored(t *testing.T) {
	source := memoryMachine(t)
	if err := source.Bootstrap(state.Genesis{Cluster: 1, Index: 9, Term: 2, Members: []state.Member{{ID: 1, PeerURLs: []string{"http://a:1"}}}}); err != nil {
		t.Fatal(err)
	}
	var data bytes.Buffer
	if _, err := source.WriteSnapshot(&data); err != nil {
		t.Fatal(err)
	}

	r := receivedSnapshots{fs: vfs.NewMem(), dir: "received"}
	if err := r.fs.MkdirAll(r.dir, 0o700); err != nil {
		t.Fatal(err)
	}
	name := func(term, index uint64) string {
		return peer.SnapshotFile(&raftpb.SnapshotMetadata{Term: &term, Index: &index})
	}
	put := func(name string, data []byte) {
		f, err := r.fs.Create(r.fs.PathJoin(r.dir, name), vfs.WriteCategoryUnspecified)
		if err == nil {
			_, err = f.Write(bytes.Clone(data)) // with the tag invariants, a memory file overwrites its argument
		}
		if err := errors.Join(err, f.Close()); err != nil {
			t.Fatal(err)
		}
	}
	put(name(2, 9), data.Bytes()[:data.Len()/2])
	put(name(1, 5), nil)  // out of date
	put(name(3, 12), nil) // not restored yet
	put("notes.txt", nil)
	put("received-zz", nil)

	machine := memoryMachine(t)
	mark := replica.Mark{Index: 9, Term: 2}
	if err := r.restore(machine, mark); err == nil {
		t.Fatal("half a snapshot was restored")
	}
	put(name(2, 9), data.Bytes())
	if err := r.restore(machine, mark); err != nil {
		t.Fatal(err)
	}
	if v := machine.View(); v.Index != 9 || v.Term != 2 || len(v.Members()) != 1 {
		t.Errorf("restored index %d, term %d, members %v", v.Index, v.Term, v.Members())
	}
	left, err := r.fs.List(r.dir)
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(left)
	if want := []string{"notes.txt", name(3, 12), "received-zz"}; !slices.Equal(left, want) {
		t.Errorf("remaining files %q, want %q", left, want)
	}

	if err := r.restore(machine, replica.Mark{Index: 99, Term: 4}); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("missing snapshot: %v", err)
	}
	if err := (receivedSnapshots{}).restore(machine, mark); err == nil {
		t.Error("restored a snapshot without a directory")
	}
}

// Raft must not see a snapshot that cannot be restored, and a start must not rely on such a file.
func TestReceivedSnapshots_AreChecked(t *testing.T) {
	source := memoryMachine(t)
	if err := source.Bootstrap(state.Genesis{Cluster: 1, Index: 9, Term: 2, Members: []state.Member{{ID: 1, PeerURLs: []string{"http://a:1"}}}}); err != nil {
		t.Fatal(err)
	}
	var whole bytes.Buffer
	if _, err := source.WriteSnapshot(&whole); err != nil {
		t.Fatal(err)
	}
	r := receivedSnapshots{fs: vfs.NewMem()}
	for _, tt := range []struct {
		name        string
		data        []byte
		cluster     state.ClusterID
		index, term uint64
		good        bool
	}{
		{"whole", whole.Bytes(), 1, 9, 2, true},
		{"half", whole.Bytes()[:whole.Len()/2], 1, 9, 2, false},
		{"garbage", []byte("garbage"), 1, 9, 2, false},
		{"empty", nil, 1, 9, 2, false},
		{"of another entry", whole.Bytes(), 1, 10, 2, false},
		{"of another term", whole.Bytes(), 1, 9, 3, false},
		{"of another cluster", whole.Bytes(), 7, 9, 2, false},
	} {
		at := staging.EntryID{Index: tt.index, Term: tt.term}
		f, err := r.fs.Create(r.path(at), vfs.WriteCategoryUnspecified)
		if err == nil {
			_, err = f.Write(bytes.Clone(tt.data))
		}
		if err := errors.Join(err, f.Close()); err != nil {
			t.Fatal(err)
		}
		machine, err := state.Open(state.Options{Memory: state.NewMemory(), Cluster: tt.cluster})
		if err != nil {
			t.Fatal(err)
		}
		if err := r.checkFile(machine, at); (err == nil) != tt.good {
			t.Errorf("%s, as a file: %v", tt.name, err)
		}
		area := machine.Staging()
		if err := stage(area.Begin, tt.data, at); (err == nil) != tt.good || (len(area.Staged()) == 1) != tt.good || area.Receiving() {
			t.Errorf("%s: %v; staged: %v", tt.name, err, area.Staged())
		}
		if err := machine.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
