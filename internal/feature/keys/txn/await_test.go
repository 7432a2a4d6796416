package txn

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// canceledWatches rejects every watcher for one reason.
type canceledWatches struct {
	pb.Watch_WatchClient
	reason string
}

func (w canceledWatches) Watch(context.Context, ...grpc.CallOption) (pb.Watch_WatchClient, error) {
	return w, nil
}

func (canceledWatches) Send(*pb.WatchRequest) error { return nil }

func (w canceledWatches) Recv() (*pb.WatchResponse, error) {
	return &pb.WatchResponse{Created: true, Canceled: true, CancelReason: w.reason}, nil
}

func TestAwait_ReadsRarelyAtTheQuotaOfWatchers(t *testing.T) {
	for reason, want := range map[string][2]int{fault.WatcherQuota.Text: {60, 120}, "compacted": {600, 600}} {
		synctest.Test(t, func(t *testing.T) {
			reads := 0
			for began := time.Now(); time.Since(began) < time.Minute; reads++ {
				Await(t.Context(), kvstore.Store{Watch: canceledWatches{reason: reason}}, 1, nil, Changes("/a/"))
			}
			if reads < want[0] || reads > want[1] {
				t.Errorf("%s: %d reads in a minute, want %d to %d", reason, reads, want[0], want[1])
			}
		})
	}
}
