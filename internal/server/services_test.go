package server

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/transport/listen"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// slowCluster answers a call when it is released.
type slowCluster struct {
	pb.UnimplementedClusterServer
	began, release chan struct{}
}

func (s slowCluster) MemberAdd(ctx context.Context, _ *pb.MemberAddRequest) (*pb.MemberAddResponse, error) {
	close(s.began)
	select {
	case <-s.release:
		return &pb.MemberAddResponse{}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// TestDrain_FinishesWrites stops a server while a write takes longer than the grace period.
func TestDrain_FinishesWrites(t *testing.T) {
	yes, no := func() bool { return true }, func() bool { return false }
	synctest.Test(t, func(t *testing.T) { testDrain(t, yes, no) }) // it is proposed
	synctest.Test(t, func(t *testing.T) { testDrain(t, no, yes) }) // only its call is open
}

func testDrain(t *testing.T, writing, hasLeader func() bool) {
	v := &services{grpc: rpc.New(rpc.Options{})}
	slow := slowCluster{began: make(chan struct{}), release: make(chan struct{})}
	pb.RegisterClusterServer(v.grpc, slow)
	pipe := rpc.NewPipe()
	go v.grpc.Serve(pipe)
	conn, err := pipe.Connect()
	must(t, err)
	defer conn.Close()
	answered := make(chan error, 1)
	go func() {
		_, err := pb.NewClusterClient(conn).MemberAdd(t.Context(), &pb.MemberAddRequest{})
		answered <- err
	}()
	<-slow.began

	time.AfterFunc(5*listen.DrainGrace, func() { close(slow.release) })
	if !v.drain(drainTimeoutMax, writing, hasLeader) {
		t.Error("calls were canceled")
	}
	if err := <-answered; err != nil {
		t.Errorf("the write was answered with %v", err)
	}
}
