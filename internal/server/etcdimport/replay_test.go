package etcdimport

import (
	"errors"
	"iter"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/backup/etcdwal"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// newReplay returns the replay of an empty store.
func newReplay(t *testing.T, v version) *replay {
	m, err := state.Open(state.Options{Memory: state.NewMemory()})
	must(t, err)
	t.Cleanup(func() { m.Close() })
	l, err := m.Load()
	must(t, err)
	t.Cleanup(l.Close)
	v2, err := openV2Store(t.TempDir(), 0)
	must(t, err)
	t.Cleanup(func() { v2.close() })
	return &replay{
		machine: m, loader: l, version: v, v2: v2,
		alarms: map[alarm]bool{}, permissions: map[string][]*authpb.Permission{},
	}
}

// entriesOf returns a log that begins with entry 1.
func entriesOf(t *testing.T, requests ...*pb.InternalRaftRequest) iter.Seq2[etcdwal.Entry, error] {
	return func(yield func(etcdwal.Entry, error) bool) {
		for i, q := range requests {
			data, err := proto.Marshal(q)
			must(t, err)
			if !yield(etcdwal.Entry{Index: uint64(i + 1), Data: data}, nil) {
				return
			}
		}
	}
}

func applyAll(t *testing.T, r *replay, entries iter.Seq2[etcdwal.Entry, error]) error {
	return r.entries(t.Context(), Options{Progress: func(string, int64, int64) {}}, entries, 0, 0)
}

var noSpace = &pb.InternalRaftRequest{Alarm: &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE}}

// test/compat compares the other rules with real etcd.
func TestReplay_NeverGuesses(t *testing.T) {
	txn := func(ops ...*pb.RequestOp) *pb.TxnRequest { return &pb.TxnRequest{Success: ops} }
	put := func(key string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key)}}}
	}
	nested := func(key string) *pb.TxnRequest {
		return txn(&pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: txn(put(key))}})
	}
	inverted := func(end string) *pb.TxnRequest {
		q := &pb.RangeRequest{Key: []byte("d"), RangeEnd: []byte(end)}
		return txn(put("d"), &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: q}})
	}
	grant := func(key string) *pb.InternalRaftRequest {
		p := &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte(key)}
		return &pb.InternalRaftRequest{AuthRoleGrantPermission: &pb.AuthRoleGrantPermissionRequest{Name: "r", Perm: p}}
	}
	noPassword := &authpb.UserAddOptions{NoPassword: true}
	const executed, refused, undecidable = "executed", "refused", "undecidable"
	for name, c := range map[string]struct {
		alarm   bool
		request *pb.TxnRequest
		want    map[version]string
	}{
		"a nested put without space":      {true, nested("d"), map[version]string{4: executed, 6: undecidable, 7: refused}},
		"a nested put without permission": {false, nested("x"), map[version]string{4: executed, 5: undecidable, 7: refused}},
		"a permitted nested put":          {false, nested("d"), map[version]string{5: executed}},
		"an inverted range":               {false, inverted("c"), map[version]string{7: executed}},
		"a permission in that range":      {false, inverted("a"), map[version]string{7: undecidable}},
	} {
		for v, want := range c.want {
			log := []*pb.InternalRaftRequest{
				{AuthUserAdd: &pb.AuthUserAddRequest{Name: "root", Options: noPassword}},
				{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}},
				{AuthRoleAdd: &pb.AuthRoleAddRequest{Name: "r"}}, grant("b"), grant("d"),
				{AuthUserAdd: &pb.AuthUserAddRequest{Name: "u", Options: noPassword}},
				{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: "u", Role: "r"}},
				{AuthEnable: &pb.AuthEnableRequest{}},
			}
			if c.alarm {
				log = append(log, noSpace)
			}
			log = append(log, &pb.InternalRaftRequest{Header: &pb.RequestHeader{Username: "u", AuthRevision: 8}, Txn: c.request})
			r, got := newReplay(t, v), refused
			switch err := applyAll(t, r, entriesOf(t, log...)); {
			case errors.Is(err, errUndecidable):
				got = undecidable
			case err != nil:
				t.Fatal(err)
			case r.loader.Revision() > 1:
				got = executed
			}
			if got != want {
				t.Errorf("%s is %s for etcd 3.%d, want %s", name, got, v, want)
			}
		}
	}
}

func TestReplay_InvalidPermissionChangesTheRevisionOfEtcd34(t *testing.T) {
	invalid := &authpb.Permission{Key: []byte("b"), RangeEnd: []byte("a")}
	for v, want := range map[version]uint64{4: 3, 7: 2} {
		r := newReplay(t, v)
		must(t, applyAll(t, r, entriesOf(t,
			&pb.InternalRaftRequest{AuthRoleAdd: &pb.AuthRoleAddRequest{Name: "r"}},
			&pb.InternalRaftRequest{AuthRoleGrantPermission: &pb.AuthRoleGrantPermissionRequest{Name: "r", Perm: invalid}},
		)))
		role, _ := r.users.Role("r")
		if got := uint64(r.users.Revision()); got != want || len(role.Permissions) > 0 {
			t.Errorf("etcd 3.%d: revision %d and permissions %v, want revision %d and none", v, got, role.Permissions, want)
		}
	}
}

// An entry that etcd cannot have written ends in an error.
func FuzzReplay(f *testing.F) {
	for _, q := range []*pb.InternalRaftRequest{
		{Put: &pb.PutRequest{Key: []byte("a"), Lease: 7}},
		{LeaseGrant: &pb.LeaseGrantRequest{ID: 7, TTL: 1}},
		{Txn: &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("a")}}, Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("b"), IgnoreValue: true}}}}}},
		{AuthUserAdd: &pb.AuthUserAddRequest{Name: "u", HashedPassword: "YQ=="}},
		{Alarm: &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE}},
	} {
		b, err := proto.Marshal(q)
		must(f, err)
		f.Add(b, b, false)
	}
	f.Add([]byte("\x08\x01\x12\x03PUT\x1a\x04/1/a\x22\x01v"), []byte("\x08\x01\x12\x04SYNC"), true)
	f.Fuzz(func(t *testing.T, first, second []byte, membership bool) {
		r := newReplay(t, 0)
		for i, data := range [][]byte{first, second} {
			if r.entry(etcdwal.Entry{Index: uint64(i + 1), Data: data, Membership: membership && i == 1}) != nil {
				return
			}
		}
		if _, _, err := r.v2.copyTo(r.loader); err != nil {
			t.Error(err)
		}
		if err := r.loader.Finish(state.Genesis{Cluster: 1, Index: 1, Term: 1}); err != nil {
			t.Error(err)
		}
	})
}
