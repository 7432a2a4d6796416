package api

import (
	"context"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
)

// BenchmarkCall is what a call costs between its bytes and the bytes of its
// answer, with nothing to wait for.
func BenchmarkCall(b *testing.B) {
	call := directly(New(Options{}, newSequencer(b)))
	ctx := metadata.NewIncomingContext(context.Background(), metadata.Pairs("client-api-version", "3.7.3", "hasleader", "true"))
	encode := func(m proto.Message) []byte {
		raw, err := proto.Marshal(m)
		if err != nil {
			b.Fatal(err)
		}
		return raw
	}
	for i := range 1000 {
		if _, err := call(ctx, pb.KV_Put_FullMethodName, encode(put(fmt.Sprintf("key%03d", i), string(make([]byte, 256))))); err != nil {
			b.Fatal(err)
		}
	}
	for _, c := range []struct {
		name, method string
		request      proto.Message
	}{
		{"put", pb.KV_Put_FullMethodName, put("key500", string(make([]byte, 256)))},
		{"get", pb.KV_Range_FullMethodName, get("key500")},
		{"get serializable", pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: []byte("key500"), Serializable: true}},
		{"range of 1000", pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: []byte("key"), RangeEnd: []byte("kez")}},
	} {
		b.Run(c.name, func(b *testing.B) {
			request := encode(c.request)
			b.ReportAllocs()
			for b.Loop() {
				if _, err := call(ctx, c.method, request); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
