package kv

import (
	"context"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/lock"
)

// fenceFlag is the flag --fence of put and del. An empty value is an error, so that an unset variable does not
// remove the protection.
type fenceFlag struct{ fence *lock.Fence }

func addFence(a *cli.App, cmd *cobra.Command, f *fenceFlag) {
	if a.Called != cli.Etcdctl {
		cmd.Flags().Var(f, "fence", "write only while this token holds this lock")
	}
}

func (*fenceFlag) Type() string { return "LOCK:TOKEN" }

func (f *fenceFlag) String() string {
	if f.fence == nil {
		return ""
	}
	return f.fence.String()
}

func (f *fenceFlag) Set(text string) error {
	fence, err := lock.ParseFence(text)
	f.fence = &fence
	return err
}

// needs returns the permissions that do needs.
func (f *fenceFlag) needs(op clientv3.Op) []rights.Need {
	needs := rights.ForOps(op)
	if f.fence != nil {
		needs = append(needs, rights.Read(rights.Lock(f.fence.Name)))
	}
	return needs
}

// do executes a put or a deletion, in one transaction with the fence if there is one.
func (f *fenceFlag) do(ctx context.Context, s *cli.Session, op clientv3.Op) (clientv3.OpResponse, error) {
	if f.fence == nil {
		return s.Do(ctx, op)
	}
	r, err := clientv3.NewKVFromKVClient(f.client(s), s.Client).Txn(ctx).Then(op).Commit()
	if err != nil {
		return clientv3.OpResponse{}, err
	}
	if put := r.Responses[0].GetResponsePut(); put != nil {
		put.Header = r.Header
		return (*clientv3.PutResponse)(put).OpResponse(), nil
	}
	del := r.Responses[0].GetResponseDeleteRange()
	del.Header = r.Header
	return (*clientv3.DeleteResponse)(del).OpResponse(), nil
}

// client returns a client whose transactions are guarded by the fence, if there is one.
func (f *fenceFlag) client(s *cli.Session) pb.KVClient {
	if f.fence == nil {
		return s.Store.KV
	}
	return fencedClient{s.Store.KV, s.Store, *f.fence}
}

// A fencedClient makes a fence the condition of each transaction, which must have none of its own. Its other methods are
// not guarded.
type fencedClient struct {
	pb.KVClient
	store kvstore.Store
	fence lock.Fence
}

func (c fencedClient) Txn(ctx context.Context, t *pb.TxnRequest, o ...grpc.CallOption) (*pb.TxnResponse, error) {
	key, err := c.fence.Key(ctx, c.store)
	if err != nil {
		return nil, err
	}
	r, err := c.KVClient.Txn(ctx, txn.If(txn.Created(key, c.fence.Token), t.Success...), o...)
	if err == nil && !r.Succeeded {
		return nil, c.fence.Rejection()
	}
	return r, err
}
