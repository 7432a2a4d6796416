// Package mirror implements the command make-mirror, which continuously copies keys to another cluster.
package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// Command returns the command make-mirror.
func Command(a *cli.App) *cobra.Command {
	var m mirror
	var noPrefix bool
	var to cli.Globals
	cmd := &cobra.Command{
		Use:   "make-mirror <destination>",
		Short: "Copy keys to another cluster, and keep replicating their changes",
		Long: `Copy keys to another cluster, then copy each change, until interrupted. The number of
copied changes is printed every 30 seconds. Leases and revisions are not copied, and keys
that only the destination has stay there.

With --rev, the changes from that revision on are copied, instead of the keys. Without it, the
command catches up after a compaction. If the source is restored or replaced, it fails, because
the destination may have the only copy of newer data: --follow-restores overwrites that.`,
		Example: `
{{program}} make-mirror 10.0.0.9:2379
{{program}} make-mirror --prefix /config/ --dest-prefix /site1/config/ 10.0.0.9:2379`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return exit.BadArgsf("make-mirror takes one destination argument")
			}
			for _, name := range []string{"prefix", "dest-prefix"} { // probably a variable that is not set
				if f := cmd.Flag(name); f.Changed && f.Value.String() == "" && a.Called != cli.Etcdctl {
					return exit.BadArgsf("--%s is empty: name a prefix, or omit the flag", name)
				}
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
			if m.restores && m.rev > 1 {
				return exit.BadArgsf("--follow-restores cannot be combined with --rev")
			}
			// After --rev, the keys that were copied are not all known. etcdctl fails at a compaction.
			m.recovers = m.restores || (m.rev <= 1 && a.Called != cli.Etcdctl)
			m.cmd = cmd
			cfg, err := a.Config(cmd)
			if err != nil {
				return err
			}
			destination, err := a.Destination(cmd, to, args[0])
			if err != nil {
				return err
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				// Later requests wait until the destination can be reached.
				first, cancel := context.WithTimeout(ctx, a.CommandTimeout)
				defer cancel()
				response, err := s.Status(first, args[0])
				if err != nil {
					return err
				}
				m.to, m.cluster = s.Client, response.Header.ClusterId
				history := lineage.OfStatus((*pb.StatusResponse)(response)).ID
				m.explain = func(err error) error { return s.Explain(cmd.Context(), err) }
				return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
					m.from = s
					if source := cli.StatusOf(ctx, s.Client); source != nil && lineage.OfStatus(source).ID != history {
						m.cluster = 0 // servers with the same settings have the same cluster ID
					}
					ctx, cancel := context.WithCancel(ctx)
					var reporting sync.WaitGroup
					reporting.Go(func() { m.report(ctx) })
					defer reporting.Wait()
					defer cancel()
					err := m.run(ctx, a.CommandTimeout)
					if cmd.Context().Err() != nil {
						return exit.ByInterrupt()
					}
					return err
				}, cli.To(cfg), cli.NoDeadline, cli.Needs(rights.Read(rights.Prefix(m.prefix))))
			}, cli.To(destination), cli.NoDeadline, cli.Needs(rights.Write(rights.Prefix(m.newPrefix))))
		},
	}
	fs := cmd.Flags()
	fs.StringVar(&m.prefix, "prefix", "", "copy only keys with this prefix")
	fs.Int64Var(&m.rev, "rev", 0, "copy the changes from this revision on")
	fs.UintVar(&m.opsMax, "max-txn-ops", 128, "maximum number of operations in a transaction")
	fs.StringVar(&m.newPrefix, "dest-prefix", "", "replace --prefix with this prefix in the destination")
	fs.BoolVar(&noPrefix, "no-dest-prefix", false, "remove --prefix from the keys in the destination")
	fs.BoolVar(&m.restores, "follow-restores", false, "copy all keys again if the source is restored or replaced")
	to.RegisterDestination(fs)
	return cmd
}

// A mirror copies keys and their changes from one cluster to another.
type mirror struct {
	cmd     *cobra.Command
	from    *cli.Session
	to      *clientv3.Client
	explain func(error) error // explains an error of the destination
	cluster uint64            // the destination's cluster ID; 0 if it is known to be another cluster

	prefix, newPrefix string
	opsMax            uint // maximum number of operations per transaction

	rev      int64 // the first revision to copy; at most 1: copy the keys
	recovers bool  // read all keys again after a compaction
	restores bool  // copy all keys again if the source is restored or replaced

	// known has the modification revision of each key that the destination has from the source. It is nil unless
	// the mirror recovers.
	known map[string]int64

	isFollowing bool // the first copy is complete
	copied      atomic.Int64
}

// report prints how many changes were copied, every 30 seconds until ctx ends.
func (m *mirror) report(ctx context.Context) {
	ticker := time.NewTicker(30 * time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			fmt.Fprintln(m.cmd.OutOrStdout(), m.copied.Load())
		}
	}
}

// run copies the keys, and then their changes until ctx ends. The timeout applies to the checks of the source.
func (m *mirror) run(ctx context.Context, timeout time.Duration) error {
	o := view.Options{Timeout: timeout, Load: m.load}
	o.Key, o.End = view.Prefix(m.prefix)
	var causes failover.OutageCauses
	o.Apply = func(u view.Update) error {
		causes.End()
		m.isFollowing = true
		if len(u.Events) == 0 {
			return nil
		}
		if err := m.checkCluster(u.Header.ClusterId); err != nil {
			return err
		}
		return m.copyEvents(ctx, u.Events)
	}
	o.Failed = func(err error) error {
		if !failover.Transient(err) && status.Code(err) != codes.Unknown { // the view's own errors have no code
			return rpctypes.Error(err)
		}
		if causes.Add(err) && !errors.Is(err, view.ErrReplaced) {
			cli.Logf(m.cmd, "Cannot follow the source, retrying: %s.", status.Convert(err).Message())
		}
		return nil
	}
	return view.Follow(ctx, m.from.Store, o)
}

// load implements view.Options.Load.
func (m *mirror) load(ctx context.Context, cause error) (revision int64, err error) {
	replaced := errors.Is(cause, view.ErrReplaced)
	switch {
	case cause == nil && m.rev > 1:
		return m.rev - 1, nil
	case cause == nil && m.recovers:
		m.known = map[string]int64{}
	case cause == nil:
	case replaced && !m.restores:
		return 0, &exit.Failure{
			Code: exit.Error, Err: fmt.Errorf("source: %w", cli.ErrReplaced),
			Hint: "Start make-mirror again, without --rev, to copy its keys.",
		}
	case !m.recovers:
		return 0, cause
	default:
		cli.Logf(m.cmd, "Reading all keys again: %v.", cause)
	}
	if replaced {
		for key := range m.known {
			m.known[key] = 0 // revisions of another lineage
		}
	}
	for {
		revision, err = m.copyKeys(ctx, replaced)
		if !m.recovers || exit.IsFailure(err) || !errors.Is(err, rpctypes.ErrCompacted) {
			return revision, err
		}
	}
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

// copyKeys copies the keys of one revision, which it returns. It skips known keys that have not changed, and deletes
// those that the source no longer has.
func (m *mirror) copyKeys(ctx context.Context, replaced bool) (revision int64, err error) {
	ops, gone := transaction{mirror: m}, maps.Clone(m.known)
	begin, end := view.Prefix(m.prefix)
	read := func(r *pb.RangeRequest) (*pb.RangeResponse, error) {
		page, err := m.from.Get(ctx, string(r.Key), clientv3.WithRange(end), clientv3.WithLimit(int64(m.opsMax)), clientv3.WithRev(r.Revision))
		return (*pb.RangeResponse)(page), err
	}
	for page, err := range kvstore.PinnedPages(&pb.RangeRequest{Key: []byte(begin)}, read) {
		if err != nil {
			return 0, err
		}
		if err := m.checkCluster(page.Header.ClusterId); err != nil {
			return 0, err
		}
		if replaced && revision == 0 && len(page.Kvs) == 0 { // more likely a mistake than a request to delete them all
			cli.Logf(m.cmd, "The source has no keys, so those of the destination stay.")
			clear(m.known)
			return page.Header.Revision, nil
		}
		revision = cmp.Or(revision, page.Header.Revision)
		for _, pair := range page.Kvs {
			delete(gone, string(pair.Key))
			if m.known[string(pair.Key)] == pair.ModRevision {
				continue
			}
			if err := ops.add(ctx, &mvccpb.Event{Kv: pair}); err != nil {
				return 0, err
			}
		}
		if err := ops.commit(ctx); err != nil {
			return 0, err
		}
	}
	for key := range gone {
		if err := ops.add(ctx, &mvccpb.Event{Type: mvccpb.DELETE, Kv: &mvccpb.KeyValue{Key: []byte(key)}}); err != nil {
			return 0, err
		}
	}
	return revision, ops.commit(ctx)
}

// copyEvents copies the changes of each revision in one transaction, if it is not too large.
func (m *mirror) copyEvents(ctx context.Context, events []*mvccpb.Event) error {
	ops := transaction{mirror: m}
	var revision int64
	for _, e := range events {
		if e.Kv.ModRevision != revision {
			if err := ops.commit(ctx); err != nil {
				return err
			}
			revision = e.Kv.ModRevision
		}
		if err := ops.add(ctx, e); err != nil {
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
func (t *transaction) add(ctx context.Context, e *mvccpb.Event) error {
	m := t.mirror
	op := clientv3.OpPut(m.rename(e.Kv.Key), string(e.Kv.Value))
	if e.Type == mvccpb.DELETE {
		op = clientv3.OpDelete(m.rename(e.Kv.Key))
		delete(m.known, string(e.Kv.Key))
	} else if m.known != nil {
		m.known[string(e.Kv.Key)] = e.Kv.ModRevision // a commit that fails ends the command
	}
	size := len(op.KeyBytes()) + len(op.ValueBytes())
	if len(t.ops) == int(m.opsMax) || t.size+size > cli.StepBytesMax {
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
	if err := t.mirror.write(ctx, t.ops); err != nil {
		return t.mirror.explain(err)
	}
	t.mirror.copied.Add(int64(len(t.ops)))
	t.ops, t.size = nil, 0
	return nil
}

// write executes a transaction at the destination. After the first copy, it waits if that has no space.
func (m *mirror) write(ctx context.Context, ops []clientv3.Op) error {
	var causes failover.OutageCauses
	for full := failover.SpaceBackoff(); ; {
		_, err := m.to.Txn(ctx).Then(ops...).Commit()
		if err == nil && causes.End() {
			cli.Logf(m.cmd, "The destination accepts writes again.")
		}
		if !m.isFollowing || !failover.OutOfSpace(err) {
			return err
		}
		if causes.Add(err) {
			cli.Logf(m.cmd, "Waiting for space at the destination: %v.", err)
		}
		if !full.Wait(ctx) {
			return err
		}
	}
}
