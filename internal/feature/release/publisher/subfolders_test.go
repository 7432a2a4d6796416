package publisher

import (
	"context"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// A readCounter counts the keys that transactions return.
type readCounter struct {
	pb.KVClient
	keys int
}

func (c *readCounter) Txn(ctx context.Context, t *pb.TxnRequest, o ...grpc.CallOption) (*pb.TxnResponse, error) {
	r, err := c.KVClient.Txn(ctx, t, o...)
	for _, one := range r.GetResponses() {
		c.keys += len(one.GetResponseRange().GetKvs())
	}
	return r, err
}

func TestSubfolders_ReadsOlderRecordsOnlyAfterAFailure(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		web := f
		web.Prefix += "web/"
		for i := range 5 {
			web.publish(fmt.Sprint("a=", i))
		}
		counter := &readCounter{KVClient: f.Store.KV}
		f.Store.KV = counter
		wantWeb := func() {
			names, err := f.Subfolders(t.Context())
			must(t, err)
			equal(t, fmt.Sprint(names), "[web/]")
		}
		wantWeb()
		equal(t, counter.keys, 2) // the head and the newest record

		web.follow("m")
		wantError(t, web.start("a=invalid", "1")(), "a is invalid")
		wantWeb()
	})
}
