package cli

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// firstTokenRejecter rejects the token of the first login, and accepts later ones.
type firstTokenRejecter struct {
	pb.UnimplementedKVServer
	pb.UnimplementedAuthServer
	rejection        error
	logins, rejected atomic.Int32
}

func (s *firstTokenRejecter) Authenticate(context.Context, *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	return &pb.AuthenticateResponse{Token: fmt.Sprint("token-", s.logins.Add(1))}, nil
}

func (s *firstTokenRejecter) Range(ctx context.Context, _ *pb.RangeRequest) (*pb.RangeResponse, error) {
	if slices.Contains(metadata.ValueFromIncomingContext(ctx, "token"), "token-1") {
		s.rejected.Add(1)
		return nil, s.rejection
	}
	return &pb.RangeResponse{}, nil
}

func TestSession_LogsInAfterTheFirstRejection(t *testing.T) {
	for _, rejection := range []error{rpctypes.ErrGRPCInvalidAuthToken, rpctypes.ErrGRPCAuthOldRevision} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		server, member := grpc.NewServer(), &firstTokenRejecter{rejection: rejection}
		pb.RegisterKVServer(server, member)
		pb.RegisterAuthServer(server, member)
		go server.Serve(l)
		defer server.Stop()

		a := App{Globals: Globals{CommandTimeout: time.Minute}}
		c, err := a.Open(t.Context(), clientv3.Config{
			Endpoints: []string{l.Addr().String()}, Username: "alice", Password: "secret", Logger: zap.NewNop(),
		})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_, err = c.Store.KV.Range(t.Context(), &pb.RangeRequest{Key: []byte("a")})
		if rejected := member.rejected.Load(); err != nil || rejected != 1 {
			t.Errorf("%v: the call returned %v after %d rejections, want success after 1", rejection, err, rejected)
		}
		_, err = c.Get(t.Context(), "a")
		if token, _ := c.API.Token(t.Context(), 0); err != nil || token != "token-2" {
			t.Errorf("the clients of a session do not share the token: %q, %v", token, err)
		}
	}
}
