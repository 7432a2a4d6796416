package v3

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

type slowClient struct {
	grpc.ServerStream
	delay time.Duration
}

func (c slowClient) Send(*pb.SnapshotResponse) error {
	time.Sleep(c.delay)
	return nil
}

func TestDownload_EndsOnlyAfterAStall(t *testing.T) {
	for _, test := range []struct {
		delay            time.Duration
		contended, ended bool
	}{{15 * time.Second, true, false}, {time.Minute, true, true}, {time.Minute, false, false}, {time.Hour, false, true}} {
		synctest.Test(t, func(t *testing.T) {
			d := &download{ServerStreamingServer: slowClient{delay: test.delay}}
			ctx, finish := context.WithCancel(t.Context())
			go func() {
				defer finish()
				for range 20 {
					_ = d.Send(nil)
				}
			}()
			if d.awaitStall(ctx, func() bool { return test.contended }) != test.ended {
				t.Errorf("want %+v", test)
			}
			<-ctx.Done()
		})
	}
}
