package etcdsnapshot_test

import (
	"bytes"
	"encoding/binary"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/etcdsnapshot"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func parse(t *testing.T, b []byte) *etcdfile.File {
	t.Helper()
	f, err := etcdfile.Open(bytes.NewReader(b), int64(len(b)))
	check(t, err)
	return f
}

// changes returns a file with the changes of a store after a revision.
func changes(t *testing.T, m *state.Machine, after state.Revision, marks ...etcdsnapshot.Mark) *etcdfile.File {
	t.Helper()
	s, err := m.Snapshot()
	check(t, err)
	defer s.Close()
	w, err := etcdsnapshot.NewChangesWriter(t.Context(), s, after, marks)
	check(t, err)
	var b bytes.Buffer
	_, err = w.WriteTo(&b)
	check(t, err)
	return parse(t, b.Bytes())
}

// loadAll loads a snapshot and changes up to a revision. The users are those of the last file.
func loadAll(t *testing.T, base *etcdfile.File, to state.Revision, continued ...*etcdfile.File) *state.Machine {
	t.Helper()
	m := newMachine(t)
	l, err := m.Load()
	check(t, err)
	check(t, etcdsnapshot.LoadUsers(continued[len(continued)-1], l))
	check(t, etcdsnapshot.LoadKeys(t.Context(), base, l))
	for _, f := range continued {
		check(t, etcdsnapshot.LoadChanges(t.Context(), f, l, l.Revision(), to))
	}
	check(t, l.Finish(genesis))
	return m
}

func put(key string, lease int64) *pb.PutRequest {
	return &pb.PutRequest{Key: []byte(key), Value: []byte("v"), Lease: lease}
}

func TestChanges_ContinueASnapshot(t *testing.T) {
	m := newStore(t)
	m.apply(state.LeaseGrant, &pb.LeaseGrantRequest{ID: 5, TTL: 500})
	m.apply(state.Put, put("a", 5))
	m.apply(state.Put, put("b", 0))
	base := parse(t, save(t, m.Machine))
	after := m.View().Revision

	m.apply(state.LeaseGrant, &pb.LeaseGrantRequest{ID: -6, TTL: 600})
	m.apply(state.Put, put("b", -6))
	m.apply(state.DeleteRange, &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("b")})
	m.tree(state.TreeRequest{Op: state.TreeSet, Path: "/d/e", Value: "1", Deadline: 1 << 60})
	first := changes(t, m.Machine, after)

	// The second file also contains what the first one has.
	m.apply(state.Put, put("a", 0))
	m.apply(state.Auth, &commandpb.AuthRequest{Changes: []*commandpb.AuthChange{
		{Op: commandpb.AuthChange_ADD_ROLE, Role: "guest", Guest: true},
		{Op: commandpb.AuthChange_ADD_USER, User: "u", NoPassword: true},
	}})
	second := changes(t, m.Machine, after+1)

	restored := loadAll(t, base, math.MaxInt64, first, second)
	if d := cmp.Diff(contentOf(t, m.Machine), contentOf(t, restored)); d != "" {
		t.Error(d)
	}
	if at := loadAll(t, base, after+1, first).View().Revision; at != after+1 {
		t.Errorf("loaded revision %d, want %d", at, after+1)
	}
}

// The state may be restored as of a time at which a lease existed that has ended before the
// changes were written. Then its keys must neither vanish soon nor live forever.
func TestChanges_LeaseThatHasEnded(t *testing.T) {
	// A file of an earlier version gives an ended lease 60 seconds, like a file of a store in which it has them.
	for name, c := range map[string]struct {
		inBase bool
		endTTL int64 // of the lease when the changes are written; 0: it has ended
		want   int64
	}{
		"unknown before":                  {false, 0, 3600},
		"contained in the snapshot":       {true, 0, 500},
		"in a file of an earlier version": {true, 60, 500},
		"granted again with this id":      {true, 700, 700},
	} {
		t.Run(name, func(t *testing.T) {
			m := newStore(t)
			lease := &pb.LeaseGrantRequest{ID: 7, TTL: 500}
			if c.inBase {
				m.apply(state.LeaseGrant, lease)
			}
			m.apply(state.Put, put("a", 0))
			base := parse(t, save(t, m.Machine))
			if !c.inBase {
				m.apply(state.LeaseGrant, lease)
			}
			m.apply(state.Put, put("a", 7))
			existed := m.View().Revision
			m.apply(state.LeaseRevoke, &pb.LeaseRevokeRequest{ID: 7})
			if c.endTTL > 0 {
				m.apply(state.LeaseGrant, &pb.LeaseGrantRequest{ID: 7, TTL: c.endTTL})
			}
			restored := loadAll(t, base, existed, changes(t, m.Machine, existed-1)).View()
			if l, _ := restored.Lease(7); l.Granted != c.want || !slices.Equal(slices.Collect(restored.LeaseKeys(7)), []string{"a"}) {
				t.Errorf("the lease is %+v, want %d seconds", l, c.want)
			}
		})
	}
}

func TestHashChanges_IdentifiesTheHistory(t *testing.T) {
	hash := func(m *store, after, to state.Revision) uint32 {
		s, err := m.Snapshot()
		check(t, err)
		defer s.Close()
		h, err := etcdsnapshot.HashChanges(s, after, to)
		check(t, err)
		return h
	}
	one, other := newStore(t), newStore(t)
	for _, m := range []*store{one, other} {
		m.apply(state.Put, put("a", 0))
		m.apply(state.Put, put("b", 0))
	}
	one.apply(state.Put, put("c", 0))
	other.apply(state.Put, put("d", 0))
	to := one.View().Revision
	if hash(one, 1, to-1) != hash(other, 1, to-1) {
		t.Error("equal histories have different hashes")
	}
	if hash(one, 1, to) == hash(other, 1, to) {
		t.Error("different histories have equal hashes")
	}
}

// "kvorum backup now" names the backup by this time.
func TestNewWriter_SaysWhenTheSnapshotWasTaken(t *testing.T) {
	m := newStore(t)
	before := time.Now()
	var taken time.Time
	check(t, parse(t, save(t, m.Machine)).Pairs(etcdfile.FormatBucket, func(key, value []byte) error {
		if bytes.Equal(key, etcdfile.TakenKey) {
			taken = time.UnixMilli(int64(binary.BigEndian.Uint64(value)))
		}
		return nil
	}))
	if taken.Before(before) || taken.After(time.Now().Add(time.Millisecond)) {
		t.Errorf("the snapshot is of %v, taken after %v", taken, before)
	}
}

func TestRevisionAt(t *testing.T) {
	m := newStore(t)
	noon := time.Date(2026, 12, 22, 12, 0, 0, 0, time.UTC)
	f := changes(t, m.Machine, 1, etcdsnapshot.Mark{Time: noon, Revision: 5}, etcdsnapshot.Mark{Time: noon.Add(time.Second), Revision: 9})
	for after, want := range map[time.Duration]state.Revision{-time.Millisecond: 0, 0: 5, 999 * time.Millisecond: 5, time.Second: 9, time.Hour: 9} {
		if got, err := etcdsnapshot.RevisionAt(f, noon.Add(after)); got != want || err != nil {
			t.Errorf("after %v: %d, %v, want %d", after, got, err, want)
		}
	}
}

func TestLoadRemovals_ManyLeases(t *testing.T) {
	m := newStore(t)
	base := parse(t, save(t, m.Machine))
	random := rand.New(rand.NewPCG(1, 2))
	for range 8000 { // more than fit in one row, with negative IDs too
		m.apply(state.LeaseGrant, &pb.LeaseGrantRequest{ID: int64(random.Uint64()), TTL: 1 + random.Int64N(1000)})
	}
	f := changes(t, m.Machine, 1)

	restored := newMachine(t)
	l, err := restored.Load()
	check(t, err)
	check(t, etcdsnapshot.Load(t.Context(), base, l))
	check(t, etcdsnapshot.LoadRemovals(restored, l, f, f))
	check(t, l.Finish(genesis))
	for want := range m.View().Leases() {
		if got, _ := restored.View().Lease(want.ID); got.Granted != want.Granted {
			t.Fatalf("got %+v, want %+v", got, want)
		}
	}
}
