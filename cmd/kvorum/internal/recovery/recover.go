package recovery

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/cmd/kvorum/internal/local"
	"github.com/kvorum/kvorum/cmd/kvorum/internal/tuning"
	"github.com/kvorum/kvorum/ctl"
	"github.com/kvorum/kvorum/server/restore"
)

func RecoverCommand() *cobra.Command {
	var dataDir string
	cmd := &cobra.Command{
		Use:     "recover DIRECTORY...",
		Short:   "Recover from a permanent loss of quorum, or from a damaged data directory",
		GroupID: "server",
		Long: `When a majority of the members is permanently lost, the others cannot continue. This command
compares the remaining data directories, and reports which one is the most up to date.
With --data-dir, it creates a new single-member cluster from that directory.

It also salvages what can be read from a damaged directory that a server rejects, and lists what
is missing.

Stop the servers first. Nothing in the old directories changes. They can be copies: the
command needs identity.json, synced, table, wal and received. Specify all of them at once, or run the
command on each machine and compare the output.

To restore a backup, use "kvorum restore".`,
		Example: `  kvorum recover /mnt/m1 /mnt/m2
  kvorum recover /mnt/m1 /mnt/m2 --data-dir /var/lib/kvorum/recovered`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			tuning.PrepareProcess(cmd.Context())
			out := cmd.OutOrStdout()
			all := restore.Examine(args)
			printRemains(out, all)
			printDamage(out, all)
			for _, r := range all {
				if r.Err != nil && !errors.Is(r.Err, restore.ErrWitness) && dataDir != "" {
					return fmt.Errorf("nothing was recovered, because %s may hold newer entries: repair it or leave it out", r.Dir)
				}
			}
			best, err := restore.Best(all)
			if err != nil {
				return err
			}
			complete := restore.Complete(best, all)
			fmt.Fprintf(out, "\n%s is the best. ", best.Dir)
			if complete {
				fmt.Fprintln(out, "Every change that was acknowledged is in it.")
			} else if len(best.Missing) > 0 {
				fmt.Fprintln(out, "It lacks what is listed above. A backup or another member may have more.")
			} else {
				fmt.Fprintf(out, "Changes after entry %d may be missing: those that only\nother members have stored. If there is a data directory of another member, name it, too.\n", best.Index)
			}
			if dataDir == "" {
				fmt.Fprintf(out, "To continue with it as a new cluster:\n\n  kvorum recover %s --data-dir NEW-DIRECTORY\n", strings.Join(args, " "))
				return nil
			}

			progress := ctl.NewProgress(cmd)
			o := restore.RecoverOptions{From: best.Dir, DataDir: dataDir, Progress: progress.Set}
			if !complete {
				o.BumpRevision = bumpDefault
			}
			err = local.KeepOwner(dataDir, func() error { return restore.Recover(cmd.Context(), o) })
			progress.Finish()
			if err != nil {
				return fmt.Errorf("%w; nothing was recovered, and %s is unchanged", err, best.Dir)
			}
			printRecovered(out, best, o)
			kept, err := keepAuthority(best.Dir, dataDir)
			printAfterRestore(out, dataDir, kept, best.PeerURLs)
			return err
		},
	}
	cmd.Flags().StringVar(&dataDir, "data-dir", "", "create this data directory, which must be empty or not exist, from the best one")
	return cmd
}

// printRemains prints a row for each directory.
func printRemains(w io.Writer, all []restore.Remains) {
	columns := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	usable := slices.ContainsFunc(all, func(r restore.Remains) bool { return r.Err == nil })
	if usable {
		fmt.Fprintln(columns, "DIRECTORY\tMEMBER\tCLUSTER\tTERM\tLAST ENTRY\tCOMMITTED\tREVISION\tLAST WRITE")
	}
	for _, r := range all {
		if r.Err == nil {
			fmt.Fprintf(columns, "%s\t%s\t%x\t%d\t%d\t%d\t%d\t%s\n", r.Dir, r.Name, r.Cluster, r.Term, r.Index, r.Commit, r.Revision, r.Written.Local().Format(time.DateTime))
		}
	}
	columns.Flush()
	for _, r := range all {
		if r.Err != nil {
			fmt.Fprintf(w, "%s cannot be used: %v\n", r.Dir, r.Err)
		}
	}
}

func printRecovered(w io.Writer, from restore.Remains, o restore.RecoverOptions) {
	fmt.Fprintf(w, "\nThe state at revision %d is now in %s. %s is as it was.\n", from.Revision, o.DataDir, from.Dir)
	if o.BumpRevision > 0 {
		fmt.Fprintf(w, "Revisions continue above %d, so that clients that have seen missing changes read everything again.\n", from.Revision+int64(o.BumpRevision))
	}
	fmt.Fprintf(w, "Start the server, with its other flags but without --initial-cluster:\n\n  %s\n\n", local.StartCommand(o.DataDir, o.DataDir))
}
