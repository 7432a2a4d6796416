package proxy

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/proxy/namespace"
)

// Rewriting a response in parts has the same result as rewriting it whole.
func FuzzRewriteRange(f *testing.F) {
	for _, size := range []int{3, 200} {
		pair := &mvccpb.KeyValue{Key: []byte("/a/key"), Value: make([]byte, size)}
		encoded, _ := proto.Marshal(&pb.RangeResponse{
			Header: &pb.ResponseHeader{Revision: 7}, Kvs: []*mvccpb.KeyValue{pair, pair, pair}, More: true, Count: 9,
		})
		f.Add(encoded)
		f.Add(encoded[:len(encoded)/2])
	}
	f.Fuzz(func(t *testing.T, encoded []byte) {
		const ns = namespace.Prefix("/a")
		rewritten, err := rewriteRange(ns, mem.BufferSlice{mem.SliceBuffer(encoded)})
		var got, want pb.RangeResponse
		known := proto.UnmarshalOptions{DiscardUnknown: true}
		if wantErr := known.Unmarshal(encoded, &want); (err == nil) != (wantErr == nil) {
			t.Fatalf("got the error %v, want %v", err, wantErr)
		}
		if err != nil {
			return
		}
		ns.Response(&want)
		if err := known.Unmarshal(rewritten.Materialize(), &got); err != nil || !proto.Equal(&got, &want) {
			t.Errorf("the responses differ: %v", err)
		}
	})
}
