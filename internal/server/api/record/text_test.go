package record

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestDescribe_OmitsValues(t *testing.T) {
	req := &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: []byte("a")}},
		Success: []*pb.RequestOp{
			{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("a"), Value: []byte("secret"), Lease: 255}}},
			{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b"), Limit: 7}}},
		},
		Failure: []*pb.RequestOp{{}},
	}
	const want = `txn compares:1 success:[put "a" value_size:6 lease:ff; range ["a", "b") limit:7] failure:[]`
	if got := Describe(req); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
