package state_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
)

func sizedPut(key string, size int) state.Command {
	return state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte(key), Value: make([]byte, size)}}
}

func (b *testMachine) mustApply(t *testing.T, commands ...state.Command) {
	t.Helper()
	for _, o := range b.apply(t, commands...) {
		if o.Refusal != nil {
			t.Fatal(o.Refusal)
		}
	}
}

// Meters start, stop and start again at random points, also in the middle of sweeps. They must agree with a full
// count, and that with the size of the store.
func TestQuotaUsage_MatchesAFullCount(t *testing.T) {
	testenv.SingleGoroutine(t)
	prefixes := []string{"/a/", "/b/", "c/"}
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 0))
		m := newTestMachineWithFormat(t, state.Format, false)
		empty, _ := m.Size()
		sweep := func(budget int) bool {
			more, err := m.Sweep(budget)
			if err != nil {
				t.Fatal(err)
			}
			return more
		}
		for range 400 {
			prefix := prefixes[r.IntN(len(prefixes))]
			key := fmt.Sprint(prefix, r.IntN(8))
			switch n := r.IntN(20); {
			case n < 9:
				m.apply(t, sizedPut(key, r.IntN(100)))
			case n < 12:
				m.apply(t, state.Command{Kind: state.DeleteRange, Request: &pb.DeleteRangeRequest{Key: []byte(key)}})
			case n < 13:
				m.apply(t, state.Command{Kind: state.Compact, Request: &pb.CompactionRequest{Revision: int64(m.View().Revision)}})
			case n < 16:
				sweep(1 + r.IntN(12))
			case n < 17:
				m.apply(t, administer(state.Quota{Prefix: prefix, Keys: r.Int64N(3)}.Request()))
			default:
				m.View().QuotaUsage(prefix)
			}
		}
		for _, prefix := range prefixes {
			m.apply(t, sizedPut(prefix+"last", 1), administer(state.Quota{Prefix: prefix, Keys: 1}.Request()))
		}
		for sweep(1000) {
		}
		counted, _ := m.View().TopLevelUsage(func() error { return nil })
		var metered []state.PrefixUsage
		sum := empty
		for _, prefix := range prefixes {
			u := m.View().QuotaUsage(prefix)
			metered, sum = append(metered, state.PrefixUsage{Prefix: prefix, Usage: u}), sum+u.Bytes
		}
		if total, _ := m.Size(); total != sum || !cmp.Equal(counted, metered) {
			t.Fatalf("seed %d: size %d, metered %d\n%s", seed, total, sum, cmp.Diff(counted, metered))
		}
		m.Close()
	}
}

func TestCheckQuota_RejectsOnlyGrowthBelowThePrefix(t *testing.T) {
	m := newTestMachineWithFormat(t, state.Format, true)
	defer func() { m.Close() }()
	m.mustApply(t, sizedPut("/bytes/a", 400), sizedPut("/bytes/a", 400), sizedPut("/keys/a", 1),
		administer(state.Quota{Prefix: "/bytes/", Bytes: 1000}.Request()),
		administer(state.Quota{Prefix: "/keys/", Keys: 1}.Request()))
	if err := m.Flush(); err != nil {
		t.Fatal(err)
	}
	m.crash(t, 0)

	tree := func(q state.TreeRequest) state.Command {
		return state.Command{Kind: state.Tree, Encoded: q.Append(nil)}
	}
	putOrDelete := func(version int64) state.Command {
		key := []byte("/bytes/a")
		put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: sizedPut("/bytes/a", 400).Request.(*pb.PutRequest)}}
		nested := &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: []*pb.RequestOp{put}}}
		remove := &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}
		return state.Command{Kind: state.Txn, Request: &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: key, TargetUnion: &pb.Compare_Version{Version: version}}},
			Success: []*pb.RequestOp{{Request: nested}}, Failure: []*pb.RequestOp{{Request: remove}},
		}}
	}
	for name, c := range map[string]struct {
		command state.Command
		want    error
	}{
		"history counts":      {sizedPut("/bytes/a", 400), fault.NoSpace},
		"small put":           {sizedPut("/bytes/a", 1), nil},
		"neighbor":            {sizedPut("/bytes0", 4000), nil},
		"new key":             {sizedPut("/keys/b", 1), fault.NoSpace},
		"existing key":        {sizedPut("/keys/a", 4000), nil},
		"branch that puts":    {putOrDelete(2), fault.NoSpace},
		"branch that deletes": {putOrDelete(1), nil},
		"v2 set":              {tree(state.TreeRequest{Op: state.TreeSet, Path: "/keys/b"}), fault.NoSpace},
		"v2 update":           {tree(state.TreeRequest{Op: state.TreeSet, Path: "/keys/a"}), nil},
		"v2 append":           {tree(state.TreeRequest{Op: state.TreeCreateInOrder, Path: "/keys"}), fault.NoSpace},
		"v2 delete":           {tree(state.TreeRequest{Op: state.TreeDelete, Path: "/keys/b"}), nil},
	} {
		if err := m.View().CheckQuota(c.command); err != c.want {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
	for _, prefix := range []string{"/", "/keys/more/"} {
		f := m.apply(t, administer(state.Quota{Prefix: prefix, Keys: 1}.Request()))[0].Refusal
		if f == nil || !strings.Contains(f.Text, "overlap") {
			t.Errorf("quota of %s: %v", prefix, f)
		}
	}
}

func TestLeases_CountForTheirUser(t *testing.T) {
	m := newTestMachineWithFormat(t, state.Format, true)
	defer func() { m.Close() }()
	grant := func(user string, id int64) state.Command {
		p := state.Principal{User: user, Revision: 1}
		return state.Command{Kind: state.LeaseGrant, Principal: p, Request: &pb.LeaseGrantRequest{ID: id, TTL: 60}}
	}
	checkpoint := &pb.LeaseCheckpointRequest{Checkpoints: []*pb.LeaseCheckpoint{{ID: 1, Remaining_TTL: 5}}}
	m.mustApply(t, grant("a", 1), grant("a", 2), grant("b", 3), grant("", 4), grant("c", 5),
		state.Command{Kind: state.LeaseCheckpoint, Request: checkpoint},
		state.Command{Kind: state.LeaseRevoke, Request: &pb.LeaseRevokeRequest{ID: 5}},
		administer(state.UserQuota{User: "a", Leases: 2}.Request()))
	for range 2 {
		if d := cmp.Diff(map[string]int{"a": 2, "b": 1}, maps.Collect(m.View().LeasesByUser())); d != "" {
			t.Error(d)
		}
		if a, b := m.View().CheckQuota(grant("a", 9)), m.View().CheckQuota(grant("b", 9)); a != fault.LeaseQuota || b != nil {
			t.Errorf("a: %v, b: %v", a, b)
		}
		if err := m.Flush(); err != nil {
			t.Fatal(err)
		}
		m.crash(t, 0)
	}
}

// Commands that were admitted before the change are refused when they are applied.
func TestWithdrawnUsers_AreRefusedInApply(t *testing.T) {
	m := newTestMachineWithFormat(t, state.Format, false)
	defer m.Close()
	byCluster := func(c state.Command) state.Command {
		c.Principal = state.Cluster
		return c
	}
	change := func(changes ...*commandpb.AuthChange) state.Command {
		return byCluster(state.Command{Kind: state.Auth, Request: &commandpb.AuthRequest{Changes: changes}})
	}
	add := func(user string) *commandpb.AuthChange {
		return &commandpb.AuthChange{Op: commandpb.AuthChange_ADD_USER, User: user}
	}
	m.mustApply(t, change(add("root"), add("bob"),
		&commandpb.AuthChange{Op: commandpb.AuthChange_GRANT_ROLE, User: "root", Role: "root"},
		&commandpb.AuthChange{Op: commandpb.AuthChange_ENABLE}))
	token := state.Principal{User: "bob", Revision: uint64(m.View().Users().Revision())}
	certificate := state.Principal{User: "bob", Revision: 1<<64 - 1}
	want := func(step string, byToken, byCertificate *fault.Fault) {
		t.Helper()
		for p, want := range map[state.Principal]*fault.Fault{token: byToken, certificate: byCertificate} {
			q := &pb.LeaseGrantRequest{ID: int64(m.applied), TTL: 60}
			if f := m.apply(t, state.Command{Kind: state.LeaseGrant, Principal: p, Request: q})[0].Refusal; f != want {
				t.Errorf("%s, %v: %v, want %v", step, p, f, want)
			}
		}
	}
	changed := m.View().UsersChanged()
	m.mustApply(t, byCluster(administer(state.SuspendUser("bob"))))
	<-changed
	want("suspended", fault.UserSuspended, fault.UserSuspended)
	m.mustApply(t, byCluster(administer(state.ResumeUser("bob"))))
	want("resumed", nil, nil)
	m.mustApply(t, byCluster(administer(state.SuspendUser("bob"))),
		change(&commandpb.AuthChange{Op: commandpb.AuthChange_DELETE_USER, User: "bob", Created: 7}))
	want("deleted", fault.PermissionRefused, fault.PermissionRefused)
	m.mustApply(t, change(add("bob")))
	want("created again", fault.AuthOldRevision, nil) // the gate checks the age of a certificate
	if f := m.apply(t, byCluster(administer(state.SuspendUser("root"))))[0].Refusal; f != fault.RootSuspended {
		t.Errorf("suspend root: %v", f)
	}
	own := administer(state.ResumeUser("bob"))
	own.Principal = certificate
	if f := m.apply(t, own)[0].Refusal; f != fault.PermissionRefused {
		t.Errorf("a user without the role root changes a record: %v", f)
	}
}
