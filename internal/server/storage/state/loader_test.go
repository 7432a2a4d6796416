package state_test

import (
	"errors"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// loadIntoNewMachine replaces the state machine by one into which its records were loaded.
func loadIntoNewMachine(t *testing.T, b *testMachine) {
	t.Helper()
	other := b.empty(t)
	load(t, b.Machine, other.Machine, b.applied)
	before, after := b.View(), other.View()
	if before.Revision != after.Revision || before.Compacted != after.Compacted {
		t.Fatalf("loaded revision %d, compacted %d; want %d and %d", after.Revision, after.Compacted, before.Revision, before.Compacted)
	}
	b.Close()
	*b = other
}

// load loads the state of a state machine into another one.
func load(t *testing.T, from, to *state.Machine, index state.Index) {
	t.Helper()
	ok := func(err error) bool {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return true
	}
	s, err := from.Snapshot()
	ok(err)
	defer s.Close()
	l, err := to.Load()
	ok(err)
	defer l.Close()
	ok(s.Records(func(r *state.Record) bool { return ok(l.Add(r)) }))
	ok(s.Leases(func(x state.Lease) bool { return ok(l.AddLease(x)) }))
	users, err := s.Users()
	ok(err)
	ok(l.SetUsers(users.Enabled(), uint64(users.Revision()), users.Users(), users.Roles()))
	if s.Compacted >= 0 {
		ok(l.Compact(s.Compacted))
	}
	ok(l.Finish(state.Genesis{Cluster: 1, Index: index, Term: 1, Members: from.View().Members()}))
}

func record(revision state.Revision, sub int32, key string) *state.Record {
	return &state.Record{Revision: revision, Sub: sub, Key: []byte(key), Create: revision, Version: 1}
}

func TestLoader_RefusesInvalidRecords(t *testing.T) {
	for name, c := range map[string]struct {
		records []*state.Record
		message string
	}{
		"out of order":        {[]*state.Record{record(5, 0, "a"), record(4, 0, "b")}, "after revision 5"},
		"repeated":            {[]*state.Record{record(5, 1, "a"), record(5, 1, "b")}, "after revision 5"},
		"no key":              {[]*state.Record{record(5, 0, "")}, "no key"},
		"revision 0":          {[]*state.Record{record(0, 0, "a")}, "out of range"},
		"revision too large":  {[]*state.Record{record(1<<63-1, 0, "a")}, "out of range"},
		"created later":       {[]*state.Record{{Revision: 5, Key: []byte("a"), Create: 6, Version: 1}}, "create revision 6"},
		"negative version":    {[]*state.Record{{Revision: 5, Key: []byte("a"), Create: 5, Version: -1}}, "version -1"},
		"deletion with value": {[]*state.Record{{Revision: 5, Key: []byte("a"), Value: []byte("v")}}, "a deletion has"},
		"damaged note":        {[]*state.Record{{Revision: 5, Key: []byte("a"), Create: 5, Version: 1, Note: []byte("x")}}, "note"},
	} {
		m, err := state.Open(state.Options{Memory: state.NewMemory()})
		if err != nil {
			t.Fatal(err)
		}
		l, err := m.Load()
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range c.records {
			err = l.Add(r)
		}
		if err == nil || !strings.Contains(err.Error(), c.message) {
			t.Errorf("%s: %v", name, err)
		}
		if again := l.Finish(state.Genesis{Cluster: 1, Index: 1}); again != err {
			t.Errorf("%s: finished after an error: %v", name, again)
		}
		m.Close()
	}
}

// A table that a crash has left half loaded must not become the state of a member.
func TestLoader_UnfinishedStateIsRefused(t *testing.T) {
	memory := state.NewMemory()
	m, err := state.Open(state.Options{Memory: memory})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	l, err := m.Load()
	if err != nil {
		t.Fatal(err)
	}
	if err := l.Add(record(5, 0, "a")); err != nil {
		t.Fatal(err)
	}
	if err := l.Commit(); err != nil {
		t.Fatal(err)
	}
	l.Close()
	if err := m.Bootstrap(state.Genesis{Cluster: 1, Index: 1}); err == nil {
		t.Error("Bootstrap accepts the state")
	}
	if _, err := m.Load(); err == nil {
		t.Error("Load accepts the state")
	}
}

func TestLoader_FinishOnDiskStoresWhatFinishDoes(t *testing.T) {
	stored := func(finish func(*state.Loader, state.Genesis) error) string {
		o := state.Options{Dir: t.TempDir()}
		m, err := state.Open(o)
		if err != nil {
			t.Fatal(err)
		}
		l, err := m.Load()
		if err != nil {
			t.Fatal(err)
		}
		err = errors.Join(l.Add(record(5, 0, "b")), l.Add(record(6, 0, "a")), finish(l, state.Genesis{Cluster: 1, Index: 3}))
		if err := errors.Join(err, m.Close()); err != nil {
			t.Fatal(err)
		}
		if m, err = state.Open(o); err != nil {
			t.Fatal(err)
		}
		defer m.Close()
		var snapshot strings.Builder
		if index, err := m.WriteSnapshot(&snapshot); err != nil || index != 3 || m.View().Revision != 6 {
			t.Fatalf("index %d, revision %d: %v", index, m.View().Revision, err)
		}
		return snapshot.String()
	}
	if stored((*state.Loader).FinishOnDisk) != stored((*state.Loader).Finish) {
		t.Error("the states differ")
	}
}

// Commands continue at the revision of the records, and records after that of the commands.
func TestLoader_AppliesCommandsBetweenRecords(t *testing.T) {
	m, err := state.Open(state.Options{Memory: state.NewMemory()})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	l, err := m.Load()
	if err != nil {
		t.Fatal(err)
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(l.AddLease(state.Lease{ID: 7, Granted: 60}))
	must(l.Add(record(5, 0, "a")))
	must(l.Add(record(5, 3, "b")))
	put := state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("a"), Lease: 7}}
	out, err := l.Apply(put)
	must(err)
	if out.Refusal != nil || out.Revision != 6 || len(out.Events) != 1 || out.Events[0].Before != (state.Position{Main: 5}) {
		t.Errorf("put: %+v", out)
	}
	orphan := record(9, 0, "c")
	orphan.Lease = 8
	must(l.Add(orphan))
	must(l.Finish(state.Genesis{Cluster: 1, Index: 3, Term: 2}))

	outcomes, err := m.Apply([]state.Entry{{Index: 4, Term: 2, Commands: [][]byte{encode(t, put)}}})
	must(err)
	if outcomes[0].Revision != 10 {
		t.Errorf("revision %d after Finish, want 10", outcomes[0].Revision)
	}
	if l, ok := m.View().Lease(8); !ok || l.Granted != state.LeaseSecondsMax {
		t.Errorf("the lease that did not exist: %v", l)
	}
}
