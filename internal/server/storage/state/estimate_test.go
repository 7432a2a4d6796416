package state

import (
	"fmt"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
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

func TestEstimate_CountsTheLargerBranchOnDisk(t *testing.T) {
	put := func(value int) *pb.RequestOp {
		q := &pb.PutRequest{Key: []byte("k"), Value: make([]byte, value), IgnoreValue: value == 0}
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: q}}
	}
	inside := func(r *pb.TxnRequest) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: r}}
	}
	get := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("k")}}}
	prefix := &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("b")}
	remove := &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: prefix}}
	type ops = []*pb.RequestOp

	for _, c := range []struct {
		request proto.Message
		want    Estimate
	}{
		{&pb.PutRequest{Key: []byte("key"), Value: []byte("value")}, Estimate{DiskBytes: 256 + 8, Operations: 1}},
		{&pb.DeleteRangeRequest{Key: []byte("key")}, Estimate{Operations: 1}},
		{prefix, Estimate{Operations: 1, Large: true}},
		{&pb.CompactionRequest{Revision: 5}, Estimate{Operations: 1}},
		{&pb.LeaseGrantRequest{ID: 1}, Estimate{DiskBytes: 64, Operations: 1, MayExceedQuota: true}},
		{&pb.TxnRequest{Success: ops{get}}, Estimate{Operations: 1}},
		{&pb.TxnRequest{Success: slices.Repeat(ops{get}, fewPairs+1)}, Estimate{Operations: fewPairs + 1, Large: true}},
		{&pb.TxnRequest{Failure: ops{remove}}, Estimate{Operations: 1, Large: true}},
		{&pb.TxnRequest{Success: ops{put(1), get, put(2)}, Failure: ops{put(9)}}, Estimate{DiskBytes: 512 + 5, Operations: 3}},
		{&pb.TxnRequest{Success: ops{get}, Failure: ops{put(9)}}, Estimate{DiskBytes: 256 + 10, Operations: 1}},
		{&pb.TxnRequest{Success: ops{put(0)}, Failure: ops{put(0)}}, Estimate{DiskBytes: 256 + 1, Operations: 1, Rewrites: 2, Large: true}},
		{
			&pb.TxnRequest{Success: ops{inside(&pb.TxnRequest{Failure: ops{put(1), put(1)}})}},
			Estimate{DiskBytes: 512 + 4, Operations: 1, Large: true},
		},
	} {
		var got Estimate
		view := new(View)
		allocations := testing.AllocsPerRun(1, func() { got = view.Estimate(Command{Request: c.request}, 1<<20) })
		if got != c.want || allocations > 0 {
			t.Errorf("%v: %+v with %v allocations, want %+v", c.request, got, allocations, c.want)
		}
	}
}
