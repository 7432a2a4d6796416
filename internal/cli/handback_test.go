package cli

import (
	"context"
	"net"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/rpc"
)

// handBackEcho responds to a put with the call's header field rpc.HandBack as the previous value.
type handBackEcho struct{ pb.UnimplementedKVServer }

func (handBackEcho) Put(ctx context.Context, _ *pb.PutRequest) (*pb.PutResponse, error) {
	value := strings.Join(metadata.ValueFromIncomingContext(ctx, rpc.HandBack), ",")
	return &pb.PutResponse{PrevKv: &mvccpb.KeyValue{Value: []byte(value)}}, nil
}

func TestAnnounceHandBack_OnlyWithSeveralEndpoints(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	pb.RegisterKVServer(server, handBackEcho{})
	go server.Serve(l)
	defer server.Stop()

	addr := l.Addr().String()
	for want, endpoints := range map[string][]string{"false": {addr}, "true": {addr, "http://" + addr}} {
		cfg := clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()}
		announceHandBack(&cfg)
		c, err := clientv3.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if r, err := c.Put(t.Context(), "a", "1"); err != nil || string(r.PrevKv.Value) != want {
			t.Errorf("endpoints %v: got %v (%v), want %q", endpoints, r, err, want)
		}
	}
}
