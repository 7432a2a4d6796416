package cluster

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
)

// denyingServer rejects the watchers of the key "denied". Just before, it cancels the first watcher for a compaction.
type denyingServer struct {
	grpc.ClientStream
	ctx       context.Context
	responses chan *pb.WatchResponse
}

func (denyingServer) Watch(ctx context.Context, _ ...grpc.CallOption) (pb.Watch_WatchClient, error) {
	return denyingServer{ctx: ctx, responses: make(chan *pb.WatchResponse, 10)}, nil
}

func (s denyingServer) Send(r *pb.WatchRequest) error {
	switch create := r.GetCreateRequest(); {
	case create == nil:
	case string(create.Key) == "denied":
		s.responses <- &pb.WatchResponse{WatchId: 1, Canceled: true, CompactRevision: 5}
		s.responses <- &pb.WatchResponse{WatchId: -1, Created: true, Canceled: true, CancelReason: rpctypes.ErrGRPCPermissionDenied.Error()}
	default:
		s.responses <- &pb.WatchResponse{WatchId: create.WatchId, Created: true}
	}
	return nil
}

func (s denyingServer) Recv() (*pb.WatchResponse, error) {
	select {
	case r := <-s.responses:
		return r, nil
	case <-s.ctx.Done():
		return nil, s.ctx.Err()
	}
}

func TestWatch_ReturnsARejectionWhileTheLastWatcherEnds(t *testing.T) {
	for range 1000 { // the order of goroutines varies
		synctest.Test(t, func(t *testing.T) {
			w := newWatcher(&Conn{Client: clientv3.NewCtxClient(t.Context()), Store: kvstore.Store{Watch: denyingServer{}}})
			defer time.AfterFunc(time.Minute, func() { panic("the library has deadlocked") }).Stop()
			defer w.Close()
			first := w.Watch(t.Context(), "permitted")
			r := <-w.Watch(t.Context(), "denied")
			if r.Created || !r.Canceled || r.CancelReason != "" || r.Err().Error() != rpctypes.ErrGRPCPermissionDenied.Error() {
				t.Fatalf("the rejection is %+v: %v", r, r.Err())
			}
			if r := <-first; r.Err() != rpctypes.ErrCompacted {
				t.Fatalf("the other watcher has received %+v", r)
			}
		})
	}
}
