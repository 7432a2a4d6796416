package backups

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/cli/tty"
)

// trial is the flags --restore and --compare of "backup verify".
type trial struct {
	restore         cli.TrialRestorer
	wanted, compare bool
}

// register adds the flags if the program can restore.
func (t *trial) register(a *cli.App, cmd *cobra.Command) {
	a.Hooks.TrialRestore.WhenSet(func(restore cli.TrialRestorer) {
		t.restore = restore
		flags := cmd.Flags()
		flags.BoolVar(&t.wanted, "restore", false, "also test a restore of the newest state, in a temporary directory in $TMPDIR")
		flags.BoolVar(&t.compare, "compare", false, "like --restore, and also compare the result with the cluster at --endpoints")
	})
}

// run runs a trial restore, if the flags ask for one.
func (t *trial) run(a *cli.App, cmd *cobra.Command, o cli.TrialOptions, summary *verified) error {
	if !t.wanted && !t.compare {
		return nil
	}
	if t.compare {
		o.Cluster = func(revision int64) (uint32, int64, bool, error) { return clusterHash(a, cmd, revision) }
	}
	progress := tty.NewProgress(cmd)
	o.Progress = progress.Set
	result, err := t.restore(cmd.Context(), o)
	progress.Finish()
	switch {
	case cmd.Context().Err() != nil:
		return exit.ByInterrupt()
	case errors.Is(err, archive.ErrNoIdentity):
		return fmt.Errorf("the trial restore failed: %w: pass it with --identity", err)
	case exit.IsFailure(err):
		return err
	case err != nil:
		return fmt.Errorf("the trial restore failed: %w", err)
	}
	summary.Restore = cli.Object{"revision": result.Revision, "time": result.Time, "hash": result.Hash, "compared": result.Cluster}
	out := cmd.OutOrStdout()
	fmt.Fprintf(out, "Trial restore of revision %d, the state at %s: hash %d\n",
		result.Revision, result.Time.Local().Format(time.DateTime), result.Hash)
	saved := "the backup"
	if result.Changes > 0 {
		saved += " and the changes saved since"
	}
	fmt.Fprintf(out, "The restore succeeded, and its data matches %s. The temporary copy was deleted.\n", saved)
	if result.Cluster {
		fmt.Fprintln(out, "It matches the hash of the cluster.")
	} else if t.compare {
		return fmt.Errorf("the cluster has compacted its history, so its hash at revision %d is unknown: "+
			"retry after the next backup", result.Revision)
	}
	return nil
}

func clusterHash(a *cli.App, cmd *cobra.Command, revision int64) (hash uint32, compacted int64, ok bool, err error) {
	err = a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		// Without a timeout: the server reads its whole history.
		r, err := pb.NewMaintenanceClient(s.ActiveConnection()).HashKV(ctx, &pb.HashKVRequest{Revision: revision})
		if errors.Is(rpctypes.Error(err), rpctypes.ErrCompacted) {
			return nil
		}
		hash, compacted, ok = r.GetHash(), r.GetCompactRevision(), err == nil
		return rpctypes.Error(err)
	}, cli.Needs(rights.Monitor), cli.NoDeadline)
	return hash, compacted, ok, err
}
