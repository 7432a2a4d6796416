package kv

import (
	"context"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/recipe/kv"
	"github.com/kvorum/kvorum/internal/recipe/lock"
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
	key, err := f.fence.Key(ctx, s.Store)
	if err != nil {
		return clientv3.OpResponse{}, err
	}
	r, err := s.Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision(key), "=", f.fence.Token)).Then(op).Commit()
	if err != nil {
		return clientv3.OpResponse{}, err
	}
	if !r.Succeeded {
		return clientv3.OpResponse{}, f.fence.Rejection()
	}
	if put := r.Responses[0].GetResponsePut(); put != nil {
		put.Header = r.Header
		return (*clientv3.PutResponse)(put).OpResponse(), nil
	}
	del := r.Responses[0].GetResponseDeleteRange()
	del.Header = r.Header
	return (*clientv3.DeleteResponse)(del).OpResponse(), nil
}

// commit is do for an operation of package kv. It always uses a transaction.
func (f *fenceFlag) commit(ctx context.Context, s *cli.Session, op kv.Op) (*pb.TxnResponse, error) {
	txn := &pb.TxnRequest{Success: []kv.Op{op}}
	if f.fence != nil {
		key, err := f.fence.Key(ctx, s.Store)
		if err != nil {
			return nil, err
		}
		txn = kv.If(kv.Created(key, f.fence.Token), op)
	}
	r, err := s.Store.KV.Txn(ctx, txn)
	if err == nil && !r.Succeeded {
		return nil, f.fence.Rejection()
	}
	return r, err
}
