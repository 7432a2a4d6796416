package backups

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/archive"
	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/ctl/internal/tty"
)

// TrialOptions are the options of a trial restore.
type TrialOptions struct {
	From     archive.Options
	History  string
	Progress func(step string, done, total int64)

	// Cluster returns the hash of the running cluster at a revision, or false if that is compacted. It may be nil.
	Cluster func(revision int64) (hash uint32, compacted int64, ok bool, err error)
}

// Trial is the result of a successful trial restore.
type Trial struct {
	Revision int64
	Time     time.Time
	Hash     uint32
	Changes  int  // files of changes whose hash was compared
	Cluster  bool // Hash was compared with that of the cluster
}

// trialFlag is the value of --restore. It holds the function that restores, which needs the code of the server.
type trialFlag struct {
	pflag.Value
	restore func(context.Context, TrialOptions) (Trial, error)
}

// AddTrialRestore adds the flags --restore and --compare to "backup verify".
func AddTrialRestore(root *cobra.Command, restore func(context.Context, TrialOptions) (Trial, error)) {
	cmd, _, err := root.Find([]string{"backup", "verify"})
	if err != nil {
		panic("ctl: the root has no command to verify backups")
	}
	flags := cmd.Flags()
	flags.Bool("restore", false, "also test a restore of the newest state, in a temporary directory in $TMPDIR")
	flags.Bool("compare", false, "like --restore, and also compare the result with the cluster at --endpoints")
	flag := flags.Lookup("restore")
	flag.Value = &trialFlag{flag.Value, restore}
}

// tryRestore runs a trial restore, if the flags ask for one.
func tryRestore(a *app.App, cmd *cobra.Command, o TrialOptions) error {
	wanted, _ := cmd.Flags().GetBool("restore") // false if there is no such flag
	compare, _ := cmd.Flags().GetBool("compare")
	if !wanted && !compare {
		return nil
	}
	if compare {
		o.Cluster = func(revision int64) (uint32, int64, bool, error) { return clusterHash(a, cmd, revision) }
	}
	progress := tty.NewProgress(cmd)
	o.Progress = progress.Set
	t, err := cmd.Flags().Lookup("restore").Value.(*trialFlag).restore(cmd.Context(), o)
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
	out := cmd.OutOrStdout()
	fmt.Fprintf(out, "Trial restore of revision %d, the state at %s: hash %d\n",
		t.Revision, t.Time.Local().Format(time.DateTime), t.Hash)
	saved := "the backup"
	if t.Changes > 0 {
		saved += " and the changes saved since"
	}
	fmt.Fprintf(out, "The restore succeeded, and its data matches %s. The temporary copy was deleted.\n", saved)
	if t.Cluster {
		fmt.Fprintln(out, "It matches the hash of the cluster.")
	} else if compare {
		return fmt.Errorf("the cluster has compacted its history, so its hash at revision %d is unknown: "+
			"retry after the next backup", t.Revision)
	}
	return nil
}

func clusterHash(a *app.App, cmd *cobra.Command, revision int64) (hash uint32, compacted int64, ok bool, err error) {
	err = a.WithClient(cmd, func(ctx context.Context, c *clientv3.Client) error {
		// Without a timeout: the server reads its whole history.
		r, err := pb.NewMaintenanceClient(c.ActiveConnection()).HashKV(ctx, &pb.HashKVRequest{Revision: revision})
		if errors.Is(rpctypes.Error(err), rpctypes.ErrCompacted) {
			return nil
		}
		hash, compacted, ok = r.GetHash(), r.GetCompactRevision(), err == nil
		return rpctypes.Error(err)
	})
	return hash, compacted, ok, err
}
