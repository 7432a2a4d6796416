package api

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestUsage_CountsCallsByAddress(t *testing.T) {
	m := newMember(t, Options{})
	ctx, kv := t.Context(), pb.NewKVClient(m.conn)
	_, putErr := kv.Put(ctx, &pb.PutRequest{Key: []byte("a"), Value: make([]byte, 1000)})
	_, getErr := kv.Range(ctx, &pb.RangeRequest{Key: []byte("a")})
	_, grantErr := pb.NewLeaseClient(m.conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 60})
	if putErr != nil || getErr != nil || grantErr != nil {
		t.Fatal(putErr, getErr, grantErr)
	}
	all := m.api.gate.Usage()
	if len(all) != 1 {
		t.Fatalf("%+v", all)
	}
	if u := all[0]; !u.Address.IsLoopback() || u.Calls != 3 || u.LeasesGranted != 1 ||
		u.ReceivedBytes/100 != 10 || u.SentBytes/100 != 10 {
		t.Errorf("%+v", u)
	}
}

// A revision with many events is read from the table in pieces, between its neighbors.
func TestWatch_ReplaysLargeRevisions(t *testing.T) {
	m := newMember(t, Options{})
	ctx, kv := t.Context(), pb.NewKVClient(m.conn)
	const keys = 40_000
	for at := 0; at < keys; at += 1000 {
		txn := &pb.TxnRequest{}
		for i := range 1000 {
			put := &pb.PutRequest{Key: fmt.Appendf(nil, "k%06d", at+i)}
			txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
		}
		if _, err := kv.Txn(ctx, txn); err != nil {
			t.Fatal(err)
		}
	}
	stream, err := pb.NewWatchClient(m.conn).Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}
	before, beforeErr := kv.Put(ctx, &pb.PutRequest{Key: []byte("j")})
	_, deleteErr := kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("k"), RangeEnd: []byte("l")})
	_, afterErr := kv.Put(ctx, &pb.PutRequest{Key: []byte("l")})
	if beforeErr != nil || deleteErr != nil || afterErr != nil {
		t.Fatal(beforeErr, deleteErr, afterErr)
	}
	create := &pb.WatchCreateRequest{Key: []byte("j"), RangeEnd: []byte("m"), StartRevision: before.Header.Revision}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []int{0, 1, keys, 1} {
		if response, err := stream.Recv(); err != nil || len(response.Events) != want {
			t.Fatalf("%d events, want %d: %v", len(response.GetEvents()), want, err)
		}
	}
}
