package kv

import (
	"context"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/internal/client/lock"
)

// fenceFlag is the flag --fence of put and del. An empty value is an error, so that an unset variable does not
// remove the protection.
type fenceFlag struct{ fence *lock.Fence }

func addFence(a *app.App, cmd *cobra.Command, f *fenceFlag) {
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

// do executes a put or a deletion, in one transaction with the fence if there is one.
func (f *fenceFlag) do(ctx context.Context, c *clientv3.Client, op clientv3.Op) (clientv3.OpResponse, error) {
	if f.fence == nil {
		return c.Do(ctx, op)
	}
	key, err := f.fence.Key(ctx, app.StoreOf(c.ActiveConnection()))
	if err != nil {
		return clientv3.OpResponse{}, app.ToFailure(err)
	}
	r, err := c.Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision(key), "=", f.fence.Token)).Then(op).Commit()
	if err != nil {
		return clientv3.OpResponse{}, err
	}
	if !r.Succeeded {
		return clientv3.OpResponse{}, app.ToFailure(f.fence.Rejection())
	}
	if put := r.Responses[0].GetResponsePut(); put != nil {
		put.Header = r.Header
		return (*clientv3.PutResponse)(put).OpResponse(), nil
	}
	del := r.Responses[0].GetResponseDeleteRange()
	del.Header = r.Header
	return (*clientv3.DeleteResponse)(del).OpResponse(), nil
}
