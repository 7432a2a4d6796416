package etcdimport

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/format/etcdwal"
	"github.com/kvorum/kvorum/state"
)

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
		m, err := state.Open(state.Options{Memory: state.NewMemory()})
		must(t, err)
		defer m.Close()
		l, err := m.Load()
		must(t, err)
		defer l.Close()
		v2, err := openV2Store(t.TempDir(), 0)
		must(t, err)
		defer v2.close()
		r := &replay{machine: m, loader: l, v2: v2, users: m.View().Users(), alarms: map[alarm]bool{}}
		for i, data := range [][]byte{first, second} {
			if r.entry(etcdwal.Entry{Index: uint64(i + 1), Data: data, Membership: membership && i == 1}) != nil {
				return
			}
		}
		if _, _, err := v2.copyTo(l); err != nil {
			t.Error(err)
		}
		if err := l.Finish(state.Genesis{Cluster: 1, Index: 1, Term: 1}); err != nil {
			t.Error(err)
		}
	})
}
