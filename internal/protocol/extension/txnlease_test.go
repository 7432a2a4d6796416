package extension

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

func FuzzTTL(f *testing.F) {
	f.Add([]byte{}, int64(10))
	f.Add([]byte{0xc2, 0x3e, 5}, int64(-1))
	f.Fuzz(func(t *testing.T, unknown []byte, seconds int64) {
		var r pb.TxnResponse
		r.ProtoReflect().SetUnknown(unknown)
		if LeaseTTL(&r) < 0 {
			t.Errorf("%x has a negative TTL", unknown)
		}
		if err := proto.Unmarshal(AppendLeaseTTL(nil, seconds), &r); err != nil || LeaseTTL(&r) != max(0, seconds) {
			t.Errorf("the TTL %d became %d: %v", seconds, LeaseTTL(&r), err)
		}
	})
}

func TestRequested_NeedsATTLAndAPutWithALease(t *testing.T) {
	put := func(lease int64) *pb.TxnRequest {
		op := &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Lease: lease}}
		return &pb.TxnRequest{Success: []*pb.RequestOp{{Request: op}}}
	}
	if g := RequestedLease(put(7), "10"); g.GetID() != 7 || g.GetTTL() != 10 {
		t.Errorf("the grant is %v", g)
	}
	for r, header := range map[*pb.TxnRequest]string{put(7): "ten", put(0): "10", {}: "10", {Success: []*pb.RequestOp{{}}}: "10"} {
		if g := RequestedLease(r, header); g != nil {
			t.Errorf("%v with %q requests %v", r, header, g)
		}
	}
}
