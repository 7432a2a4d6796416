package cli

import (
	"context"
	"net"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"github.com/kvorum/kvorum/internal/connect/view"
)

// emptyStore answers the requests with which a view starts.
type emptyStore struct {
	pb.UnimplementedKVServer
	pb.UnimplementedMaintenanceServer
}

func (emptyStore) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 1}}, nil
}

func (emptyStore) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{}, nil
}

// The clock is simulated. gRPC's default delay between attempts would have grown to two minutes.
func TestView_ReconnectsWithinTwoSeconds(t *testing.T) {
	for _, outage := range []time.Duration{time.Second, time.Minute, 20 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			listener, server := bufconn.Listen(1<<16), grpc.NewServer()
			pb.RegisterKVServer(server, emptyStore{})
			pb.RegisterMaintenanceServer(server, emptyStore{})
			var serving sync.WaitGroup
			serving.Go(func() { _ = server.Serve(listener) })
			defer serving.Wait()
			defer server.Stop()

			back := time.Now().Add(outage)
			dial := grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
				if time.Now().Before(back) {
					return nil, syscall.ECONNREFUSED
				}
				return listener.Dial()
			})
			a := App{Globals: Globals{CommandTimeout: 5 * time.Second}}
			c, err := a.Open(t.Context(), clientv3.Config{
				Endpoints: []string{"simulated:1"}, DialOptions: []grpc.DialOption{dial},
				Logger: zap.NewNop(),
			}, Lazy)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			_ = view.Follow(t.Context(), c.Store, view.Options{
				Key: "k", Timeout: a.CommandTimeout, Apply: func(view.Update) error { return context.Canceled },
			})
			if late := time.Since(back); late < 0 || late > 2*time.Second {
				t.Errorf("the keys are read %v after an outage of %v", late, outage)
			}
		})
	}
}
