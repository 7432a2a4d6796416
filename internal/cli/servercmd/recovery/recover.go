package recovery

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/servercmd/local"
	"github.com/kvorum/kvorum/internal/cli/servercmd/tuning"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/monitoring/health/procedure"
	"github.com/kvorum/kvorum/internal/server/restore"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// RecoverCommand returns the command recover.
func RecoverCommand(*cli.App) *cobra.Command {
	var dataDir string
	cmd := cli.Narrated(&cobra.Command{
		Use:   "recover DIRECTORY...",
		Short: "Recover from a permanent loss of quorum, or from a damaged data directory",
		Long: `When a majority of the members is permanently lost, the others cannot continue. This command
compares the remaining data directories, and reports which one is the most up to date.
With --data-dir, it creates a new single-member cluster from that directory. Directories with
different histories are listed, and none is chosen.

It also salvages what can be read from a damaged directory that a server rejects, and lists what
is missing.

Stop the servers first. Nothing in the old directories changes. They can be copies: the
command needs identity.json, synced, table, wal and received. Specify all of them at once, or run the
command on each machine and compare the output. If a server had a --wal-dir, first make wal in
its data directory a link to it.

To restore a backup, use "kvorum restore".`,
		Example: `
kvorum recover /mnt/m1 /mnt/m2
kvorum recover /mnt/m1 /mnt/m2 --data-dir /var/lib/kvorum/recovered`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			tuning.PrepareProcess(cmd.Context())
			out := cmd.OutOrStdout()
			all := restore.Examine(args)
			result := cli.Object{"directories": describeRemains(all)}
			cli.SetResult(cmd, result)
			printRemains(out, all)
			printDamage(out, all)
			if err := checkUsable(all, "recovered"); err != nil && dataDir != "" {
				return err
			}
			best, err := choose(out, all, "recover", dataDir)
			if err != nil {
				return err
			}
			result["best"], result["complete"] = best.Dir, best.complete
			if dataDir == "" {
				fmt.Fprintf(out, "To continue with it as a new cluster:\n\n  %s\n", commandFor("recover", all, "NEW-DIRECTORY"))
				return nil
			}

			progress := tty.NewProgress(cmd)
			o := restore.RecoverOptions{From: best.Dir, DataDir: dataDir, Progress: progress.Set}
			if !best.complete {
				o.BumpRevision, o.Now = state.DefaultBump, time.Now()
			}
			err = local.KeepOwner(dataDir, func() error { return restore.Recover(cmd.Context(), o) })
			progress.Finish()
			if err != nil {
				return fmt.Errorf("%w; nothing was recovered, and %s is unchanged", err, best.Dir)
			}
			result["data_dir"], result["revision"] = dataDir, best.Revision
			printRecovered(out, best.Remains, o)
			printAfterRestore(out, dataDir, best.PeerURLs)
			return nil
		},
	})
	cmd.Flags().StringVar(&dataDir, "data-dir", "", "create this data directory, which must be empty or not exist, from the best one")
	return cmd
}

func printRecovered(w io.Writer, from restore.Remains, o restore.RecoverOptions) {
	fmt.Fprintf(w, "\nThe state at revision %d is now in %s. %s is as it was.\n", from.Revision, o.DataDir, from.Dir)
	if o.BumpRevision > 0 {
		fmt.Fprintf(w, "Revisions continue far above %d, so that clients that have seen missing changes read everything again.\n", from.Revision)
	}
	if from.ReadReplica {
		fmt.Fprintln(w, "The read replica has become a voter: remove --replica from its flags.")
	}
	fmt.Fprintln(w, procedure.StartRestored(local.StartCommand(o.DataDir, o.DataDir)))
}
