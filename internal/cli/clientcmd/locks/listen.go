package locks

import (
	"context"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/view"
)

// runListener prints the leader of an election whenever it or its proposal changes.
func runListener(a *cli.App, cmd *cobra.Command, name string) error {
	return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		if err := a.NoTable(); err != nil {
			return err
		}
		var candidates map[string]*mvccpb.KeyValue // nil before the first read
		var printed *mvccpb.KeyValue
		o := view.Options{Timeout: s.Timeout}
		o.Key, o.End = view.Prefix(name + "/")
		o.Failed = func(err error) error {
			if candidates == nil || kvstore.Is(err, rpctypes.ErrPermissionDenied) {
				return err
			}
			return nil
		}
		o.Apply = func(u view.Update) error {
			if u.Reset {
				candidates = map[string]*mvccpb.KeyValue{}
			}
			for i, e := range u.Events {
				if candidates[string(e.Kv.Key)] = e.Kv; e.Type == mvccpb.DELETE {
					delete(candidates, string(e.Kv.Key))
				}
				if i+1 < len(u.Events) && (u.Reset || u.Events[i+1].Kv.ModRevision == e.Kv.ModRevision) {
					continue // only whole revisions have a leader
				}
				if leader := oldest(candidates); leader != nil && !proto.Equal(leader, printed) {
					printed = leader
					r := &clientv3.GetResponse{Header: u.Header, Kvs: []*mvccpb.KeyValue{leader}}
					if err := a.Print(cmd, holderOutput(r)); err != nil {
						return err
					}
				}
			}
			return nil
		}
		if err := view.Follow(ctx, s.Store, o); ctx.Err() == nil {
			return err
		}
		return nil
	}, cli.NoDeadline, cli.Needs(rights.Read(rights.Lock(name))))
}

func oldest(keys map[string]*mvccpb.KeyValue) (first *mvccpb.KeyValue) {
	for _, pair := range keys {
		if first == nil || pair.CreateRevision < first.CreateRevision ||
			(pair.CreateRevision == first.CreateRevision && string(pair.Key) < string(first.Key)) {
			first = pair
		}
	}
	return first
}
