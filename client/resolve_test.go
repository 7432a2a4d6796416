package client

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

func TestResolve_IsCheapWhileIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests atomic.Int64 // including those on watch streams
		store := memstore.New(t)
		c := &Client{conn: &cluster.Conn{Timeout: cluster.DefaultTimeout, Store: store.Client(func(call memstore.Call) error {
			requests.Add(1)
			return call.Execute()
		})}}
		c.open, c.close = context.WithCancelCause(t.Context())
		defer c.running.Wait()
		defer c.close(ErrClosed)
		resolve := func(services int) {
			for i := range services {
				if _, err := c.Resolve(t.Context(), fmt.Sprint("service-", i)); err != nil {
					t.Fatal(err)
				}
			}
		}
		put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("other")}}}

		resolve(200)
		time.Sleep(5 * time.Second)
		for _, writes := range []bool{false, true} {
			requests.Store(0)
			const seconds = 20
			for range seconds {
				if writes {
					store.Write(put)
				}
				time.Sleep(time.Second)
			}
			t.Logf("with writes of others %v: %d requests in %d s", writes, requests.Load(), seconds)
			if requests.Load() > 3*seconds {
				t.Error("want at most 3 requests a second")
			}
		}

		resolve(1)
		time.Sleep(unusedEmptyMax / 2)
		var followed []any
		for name := range c.resolvers.Range {
			followed = append(followed, name)
		}
		if len(followed) != 1 || followed[0] != "service-0" {
			t.Errorf("the client follows %v, want only the service in use", followed)
		}
		resolve(2)
	})
}
