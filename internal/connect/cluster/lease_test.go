package cluster

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"github.com/kvorum/kvorum/internal/system/resolve"
)

// lateRevoker revokes its lease, but reports a timeout.
type lateRevoker struct {
	pb.UnimplementedLeaseServer
	revoked bool
}

func (s *lateRevoker) LeaseRevoke(context.Context, *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	if s.revoked {
		return nil, rpctypes.ErrGRPCLeaseNotFound
	}
	s.revoked = true
	return nil, rpctypes.ErrGRPCTimeout
}

func (*lateRevoker) LeaseTimeToLive(context.Context, *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	return &pb.LeaseTimeToLiveResponse{Header: &pb.ResponseHeader{Revision: 7}, TTL: -1}, nil
}

func TestRevoke_SucceedsIfAnUncertainAttemptWasExecuted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listener, server := bufconn.Listen(1<<16), grpc.NewServer()
		pb.RegisterLeaseServer(server, new(lateRevoker))
		go func() { _ = server.Serve(listener) }()
		defer server.Stop()
		ctx := resolve.WithNetwork(t.Context(), func(context.Context, string, string) (net.Conn, error) { return listener.Dial() })
		c, err := Open(clientv3.Config{Endpoints: []string{"member:1"}, Context: ctx, Logger: zap.NewNop()})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if r, err := c.Revoke(ctx, 1); err != nil || r.Header.Revision != 7 {
			t.Errorf("the first call returns %v, %v", r, err)
		}
		if _, err := c.Revoke(ctx, 1); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			t.Errorf("the second call returns %v", err)
		}
	})
}
