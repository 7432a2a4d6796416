package state

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestOverfillsLease_OnlyWithFurtherKeys(t *testing.T) {
	m, err := Open(Options{Memory: NewMemory()})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	if err := m.Bootstrap(Genesis{Cluster: 1, Index: 1, Term: 1, Members: []Member{{ID: 1}}}); err != nil {
		t.Fatal(err)
	}
	const keys = 10
	put := func(key int, lease int64) *pb.PutRequest {
		return &pb.PutRequest{Key: fmt.Appendf(nil, "%03d", key), Lease: lease}
	}
	commands := []Command{
		{Kind: LeaseGrant, Request: &pb.LeaseGrantRequest{ID: 1, TTL: 60}},
		{Kind: LeaseGrant, Request: &pb.LeaseGrantRequest{ID: 2, TTL: 60}},
	}
	for key := range keys {
		commands = append(commands, Command{Kind: Put, Request: put(key, 1)})
	}
	entry := Entry{Index: 2, Term: 1}
	for _, c := range commands {
		encoded, err := c.Append(nil)
		if err != nil {
			t.Fatal(err)
		}
		entry.Commands = append(entry.Commands, encoded)
	}
	if _, err := m.Apply([]Entry{entry}); err != nil {
		t.Fatal(err)
	}
	inner := &pb.TxnRequest{Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put(keys, 1)}}}}
	nested := &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: inner}}}}
	full := m.View().Footprint(&pb.LeaseRevokeRequest{ID: 1}, Footprint{}).Memory
	for request, want := range map[any]bool{
		put(keys, 1): true, nested: true, put(0, 1): false, put(keys, 2): false, put(keys, 0): false,
	} {
		if got := m.View().OverfillsLease(request, full-1); got != want || m.View().OverfillsLease(request, full) {
			t.Errorf("%v: got %v", request, got)
		}
	}
}
