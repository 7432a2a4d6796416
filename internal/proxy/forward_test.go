package proxy

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"
)

func TestEndsList_FindsTheHeaderAnywhereInAPiece(t *testing.T) {
	encode := func(r *pb.RangeResponse) string {
		encoded, _ := proto.Marshal(r) // it has no strings that could be invalid
		return string(encoded)
	}
	keys := encode(&pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{Key: []byte("a")}}})
	header := encode(&pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 1}})
	for piece, want := range map[string]bool{"": false, keys: false, header: true, keys + header: true, header + keys: true} {
		encoded := protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), piece)
		for _, response := range []proto.Message{new(emptypb.Empty), new(pb.RangeStreamResponse)} {
			if err := proto.Unmarshal(encoded, response); err != nil || endsList(response) != want {
				t.Errorf("%T of %q: want %t (error: %v)", response, piece, want, err)
			}
		}
	}
}
