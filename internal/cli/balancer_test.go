package cli

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"
)

// hangingMember is a server that stops responding while hangs is set.
type hangingMember struct {
	pb.UnimplementedKVServer
	server *grpc.Server
	hangs  atomic.Bool
	served atomic.Int64
	end    <-chan struct{}
}

func (m *hangingMember) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	if m.hangs.Load() {
		<-m.end
	}
	m.served.Add(1)
	return &pb.RangeResponse{}, nil
}

// connectToMembers also returns a function that makes 30 calls and counts the failures.
func connectToMembers(t *testing.T, n int) (members []*hangingMember, failures func() int) {
	var serving sync.WaitGroup
	t.Cleanup(serving.Wait)
	cfg := clientv3.Config{Logger: zap.NewNop(), DialOptions: skipSilentEndpoints()}
	listeners := map[string]*bufconn.Listener{}
	for i := range n {
		m := &hangingMember{server: grpc.NewServer(), end: t.Context().Done()}
		address, listener := fmt.Sprint("simulated:", i+1), bufconn.Listen(1<<16)
		pb.RegisterKVServer(m.server, m)
		serving.Go(func() { _ = m.server.Serve(listener) })
		t.Cleanup(m.server.Stop)
		members, cfg.Endpoints, listeners[address] = append(members, m), append(cfg.Endpoints, address), listener
	}
	dial := func(_ context.Context, address string) (net.Conn, error) { return listeners[address].Dial() }
	cfg.DialOptions = append(cfg.DialOptions, grpc.WithContextDialer(dial))
	c, err := clientv3.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	c.ActiveConnection().Connect()
	synctest.Wait()
	return members, func() (failed int) {
		for range 30 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			if _, err := c.Get(ctx, "k"); err != nil {
				failed++
			}
			cancel()
		}
		return failed
	}
}

func TestBalancer_SkipsHungMembersTemporarily(t *testing.T) {
	for _, n := range []int{2, 3, 5} {
		synctest.Test(t, func(t *testing.T) {
			members, failures := connectToMembers(t, n)
			hung := members[:n/2]
			for _, m := range hung {
				m.hangs.Store(true)
			}
			if got := failures(); got != len(hung) {
				t.Errorf("%d calls failed while %d of %d members hung", got, len(hung), n)
			}
			for _, m := range hung {
				m.hangs.Store(false)
			}
			time.Sleep(skipTime)
			if failures() > 0 || hung[0].served.Load() == 0 {
				t.Errorf("%d members: the recovered member is not used", n)
			}
		})
	}
}

func TestBalancer_FindsTheHungMemberAfterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		members, failures := connectToMembers(t, 3)
		for _, m := range members {
			m.hangs.Store(true)
		}
		failures()
		members[0].hangs.Store(false)
		members[1].hangs.Store(false)
		if got := failures(); got > 1 {
			t.Errorf("%d calls failed", got)
		}
	})
}

func TestBalancer_UsesASilentMemberIfNoOtherIsConnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		members, failures := connectToMembers(t, 2)
		members[0].hangs.Store(true)
		failures()
		members[0].hangs.Store(false)
		members[1].server.Stop()
		synctest.Wait()
		if got := failures(); got > 0 {
			t.Errorf("%d calls failed", got)
		}
	})
}
