// Package mirror implements the command make-mirror, which continuously copies keys to another cluster.
package mirror

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/internal/lineage"
)

func Command(a *app.App) *cobra.Command {
	var m mirror
	var rev int64
	var noPrefix bool
	var to app.Globals
	cmd := &cobra.Command{
		Use:     "make-mirror <destination>",
		Short:   "Copy keys to another cluster, and go on with their changes",
		GroupID: cli.GroupUtility,
		Long: `Copy keys to another cluster, then copy each change, until interrupted. The number of
copied changes is printed every 30 seconds. Leases and revisions are not copied, and keys
that only the destination has stay there.

With --rev, the changes from that revision on are copied, instead of the keys.`,
		Example: `
{{program}} make-mirror 10.0.0.9:2379
{{program}} make-mirror --prefix /config/ --dest-prefix /site1/config/ 10.0.0.9:2379`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return exit.BadArgsf("make-mirror takes one destination argument")
			}
			if noPrefix && m.newPrefix != "" {
				return exit.BadArgsf("`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one")
			}
			if m.newPrefix == "" && !noPrefix {
				m.newPrefix = m.prefix
			}
			if m.opsMax == 0 {
				return exit.BadArgsf("--max-txn-ops must be at least 1")
			}
			cfg, err := a.Config(cmd)
			if err != nil {
				return err
			}
			destination, err := a.Destination(cmd, to, args[0])
			if err != nil {
				return err
			}
			return a.WithClientOf(cmd, destination, func(ctx context.Context, c *clientv3.Client) error {
				// Later requests wait until the destination can be reached.
				first, cancel := context.WithTimeout(ctx, a.CommandTimeout)
				defer cancel()
				response, err := c.Status(first, args[0])
				if err != nil {
					return err
				}
				m.to, m.cluster = c, response.Header.ClusterId
				history := lineage.OfStatus((*pb.StatusResponse)(response)).ID
				m.explain = func(err error) error { return a.Explain(cmd.Context(), destination, err) }
				return a.WithClientOf(cmd, cfg, func(ctx context.Context, c *clientv3.Client) error {
					m.from = c
					if source := app.StatusOf(ctx, c); source != nil && lineage.OfStatus(source).ID != history {
						m.cluster = 0 // servers with the same settings have the same cluster ID
					}
					ctx, cancel := app.UntilReplaced(ctx, c)
					var reporting sync.WaitGroup
					reporting.Go(func() { m.report(ctx, cmd) })
					defer reporting.Wait()
					defer cancel()
					err := m.run(ctx, rev)
					if cmd.Context().Err() != nil {
						return exit.ByInterrupt()
					}
					if errors.Is(context.Cause(ctx), app.ErrReplaced) {
						return &exit.Failure{Code: exit.Error, Err: fmt.Errorf("source: %w", app.ErrReplaced),
							Hint: "Start make-mirror again, without --rev, to copy its keys."}
					}
					return err
				})
			})
		},
	}
	fs := cmd.Flags()
	fs.StringVar(&m.prefix, "prefix", "", "copy only keys with this prefix")
	fs.Int64Var(&rev, "rev", 0, "copy the changes from this revision on")
	fs.UintVar(&m.opsMax, "max-txn-ops", 128, "maximum number of operations in a transaction")
	fs.StringVar(&m.newPrefix, "dest-prefix", "", "replace --prefix by this one in the destination")
	fs.BoolVar(&noPrefix, "no-dest-prefix", false, "remove --prefix from the keys in the destination")
	to.RegisterDestination(fs)
	return cmd
}

// A mirror copies keys and their changes from one cluster to another.
type mirror struct {
	from, to *clientv3.Client
	explain  func(error) error // of to
	cluster  uint64            // ID of to; 0 if it is known to be another cluster than from

	prefix, newPrefix string
	opsMax            uint // of a transaction

	copied atomic.Int64
}

// report prints how many changes were copied, every 30 seconds until ctx ends.
func (m *mirror) report(ctx context.Context, cmd *cobra.Command) {
	ticker := time.NewTicker(30 * time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			fmt.Fprintln(cmd.OutOrStdout(), m.copied.Load())
		}
	}
}

// run copies all keys, or with rev > 1 none, and then their changes until ctx ends.
func (m *mirror) run(ctx context.Context, rev int64) (err error) {
	if rev <= 1 {
		if rev, err = m.copyKeys(ctx); err != nil {
			return err
		}
	}
	for r := range m.from.Watch(ctx, m.prefix, clientv3.WithPrefix(), clientv3.WithRev(rev)) {
		if r.CompactRevision != 0 {
			return rpctypes.ErrCompacted
		}
		if err := r.Err(); err != nil {
			return app.ReasonOf(err)
		}
		if err := m.checkCluster(r.Header.ClusterId); err != nil {
			return err
		}
		if err := m.copyEvents(ctx, r.Events); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// checkCluster returns an error if each copy would be copied again, without an end.
func (m *mirror) checkCluster(source uint64) error {
	if source != m.cluster || m.cluster == 0 || !strings.HasPrefix(m.newPrefix, m.prefix) {
		return nil
	}
	return &exit.Failure{
		Code: exit.BadArgs,
		Err:  fmt.Errorf("source and destination are the same cluster, %x", source),
		Hint: "Name the source with --endpoints. Within a cluster, choose a --dest-prefix that does not begin with --prefix.",
	}
}

// copyKeys copies the keys of one revision, and returns the next one.
func (m *mirror) copyKeys(ctx context.Context) (next int64, err error) {
	begin, end := m.prefix, clientv3.GetPrefixRangeEnd(m.prefix)
	if begin == "" {
		begin, end = "\x00", "\x00"
	}
	var revision int64
	for {
		page, err := m.from.Get(ctx, begin, clientv3.WithRange(end), clientv3.WithLimit(int64(m.opsMax)), clientv3.WithRev(revision))
		if err != nil {
			return 0, err
		}
		if err := m.checkCluster(page.Header.ClusterId); err != nil {
			return 0, err
		}
		if revision == 0 {
			revision = page.Header.Revision
		}
		ops := transaction{mirror: m}
		for _, kv := range page.Kvs {
			if err := ops.add(ctx, clientv3.OpPut(m.rename(kv.Key), string(kv.Value))); err != nil {
				return 0, err
			}
		}
		if err := ops.commit(ctx); err != nil {
			return 0, err
		}
		if !page.More {
			return revision + 1, nil
		}
		begin = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
	}
}

// copyEvents copies the changes of each revision in one transaction, if it is not too large.
func (m *mirror) copyEvents(ctx context.Context, events []*clientv3.Event) error {
	ops := transaction{mirror: m}
	var revision int64
	for _, e := range events {
		if e.Kv.ModRevision != revision {
			if err := ops.commit(ctx); err != nil {
				return err
			}
			revision = e.Kv.ModRevision
		}
		op := clientv3.OpPut(m.rename(e.Kv.Key), string(e.Kv.Value))
		if e.Type == clientv3.EventTypeDelete {
			op = clientv3.OpDelete(m.rename(e.Kv.Key))
		}
		if err := ops.add(ctx, op); err != nil {
			return err
		}
	}
	return ops.commit(ctx)
}

func (m *mirror) rename(key []byte) string { return m.newPrefix + string(key[len(m.prefix):]) }

// A transaction collects changes for the destination.
type transaction struct {
	mirror *mirror
	ops    []clientv3.Op
	size   int
}

// add adds a change, and first commits the others if there are too many.
func (t *transaction) add(ctx context.Context, op clientv3.Op) error {
	size := len(op.KeyBytes()) + len(op.ValueBytes())
	if len(t.ops) == int(t.mirror.opsMax) || t.size+size > app.StepBytesMax {
		if err := t.commit(ctx); err != nil {
			return err
		}
	}
	t.ops, t.size = append(t.ops, op), t.size+size
	return nil
}

func (t *transaction) commit(ctx context.Context) error {
	if len(t.ops) == 0 {
		return nil
	}
	if _, err := t.mirror.to.Txn(ctx).Then(t.ops...).Commit(); err != nil {
		return t.mirror.explain(err)
	}
	t.mirror.copied.Add(int64(len(t.ops)))
	t.ops, t.size = nil, 0
	return nil
}
