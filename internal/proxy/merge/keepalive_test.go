package merge

import (
	"context"
	"errors"
	"io"
	"math"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

func TestKeepAlives(t *testing.T) {
	s := newStore()
	k := NewKeepAlives(KeepAliveOptions{
		Upstream: serve(t, func(server grpc.ServiceRegistrar) { pb.RegisterLeaseServer(server, leaseMember{store: s}) }),
	})
	t.Cleanup(k.Close)
	conn := serve(t, func(server grpc.ServiceRegistrar) { pb.RegisterLeaseServer(server, leaseServer{k: k}) })

	// Many clients, of which some keep the same lease alive, while streams
	// to members break: each receives one response for each request.
	const clients, each = 40, 50
	var all sync.WaitGroup
	for n := range int64(clients) {
		all.Go(func() {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			stream, err := pb.NewLeaseClient(conn).LeaseKeepAlive(ctx)
			if err != nil {
				t.Error(err)
				return
			}
			id := n%10 + 1
			for i := range each {
				if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil {
					t.Error(err)
					return
				}
				if i%2 == 0 {
					continue // two at a time
				}
				for range 2 {
					if m, err := stream.Recv(); err != nil || m.ID != id || m.TTL != id {
						t.Errorf("answered %v, %v", m, err)
						return
					}
				}
				if n == 0 && i == each/2 {
					s.breakAll()
				}
			}
			// The last request is answered before the call ends.
			if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil {
				t.Error(err)
			}
			if err := stream.CloseSend(); err != nil {
				t.Error(err)
			}
			if m, err := stream.Recv(); err != nil || m.ID != id {
				t.Errorf("the last: %v, %v", m, err)
			}
			if _, err := stream.Recv(); err != io.EOF {
				t.Errorf("ended with %v", err)
			}
		})
	}
	all.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	asked, sent := k.metrics.received, k.metrics.sent
	if asked.Value() != clients*(each+1) || sent.Value() >= asked.Value() {
		t.Errorf("%d asked, %d sent", asked.Value(), sent.Value())
	}
	t.Logf("%d keep-alives of clients, %d upstream, on %d streams", asked.Value(), sent.Value(), s.opened)
}

// leaderlessMember rejects some streams for lack of a leader.
type leaderlessMember struct {
	leaseMember
	rejections *atomic.Int64
}

func (m leaderlessMember) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	if m.rejections.Add(-1) >= 0 {
		return refusal(fault.NoLeader)
	}
	return m.leaseMember.LeaseKeepAlive(stream)
}

func TestKeepAlives_EndOnlyIfNoMemberHasALeader(t *testing.T) {
	for rejections, want := range map[int64]error{1: nil, math.MaxInt64: refusal(fault.NoLeader)} {
		m := leaderlessMember{leaseMember{store: newStore()}, new(atomic.Int64)}
		m.rejections.Store(rejections)
		k := NewKeepAlives(KeepAliveOptions{Upstream: serve(t, func(server grpc.ServiceRegistrar) { pb.RegisterLeaseServer(server, m) })})
		t.Cleanup(k.Close)
		conn := serve(t, func(server grpc.ServiceRegistrar) { pb.RegisterLeaseServer(server, leaseServer{k: k}) })
		stream, err := pb.NewLeaseClient(conn).LeaseKeepAlive(t.Context())
		if err == nil {
			_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: 1}) // Recv returns the cause of an error
			_, err = stream.Recv()
		}
		if !errors.Is(err, want) {
			t.Errorf("after %d rejections: got %v, want %v", rejections, err, want)
		}
	}
}

type leaseServer struct {
	pb.UnimplementedLeaseServer
	k *KeepAlives
}

func (s leaseServer) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	return s.k.LeaseKeepAlive(stream)
}
