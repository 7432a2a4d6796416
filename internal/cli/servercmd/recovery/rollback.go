package recovery

import (
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/servercmd/local"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/etcdimport"
	"github.com/kvorum/kvorum/internal/server/restore"
	"github.com/kvorum/kvorum/internal/system/datadir"
)

// RollbackCommand returns the command rollback-to-etcd.
func RollbackCommand(*cli.App) *cobra.Command {
	var walDir string
	var discard bool
	cmd := cli.Narrated(&cobra.Command{
		Use:   "rollback-to-etcd DATA-DIRECTORY",
		Short: "Put the files of etcd back after a swap",
		Long: `Prepare the data directory of a stopped member for etcd again, at any stage of a swap. Stop all
members that run kvorum, run this command on each, and start etcd.

The command first checks that the files of etcd are intact. They do not contain the changes since
the takeover, so a member that may have such changes requires --discard-changes. Nothing is
deleted: the data of kvorum moves into a subdirectory. To keep the changes, save a snapshot and
restore it with etcd's tools instead.`,
		Example: "kvorum rollback-to-etcd /var/lib/etcd\nkvorum rollback-to-etcd /var/lib/etcd --discard-changes",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			local.KeepFilesPrivate()
			dir, aside := args[0], ""
			check := func(etcdDir string) error {
				if err := checkEtcdFiles(cmd, etcdDir); err != nil || discard {
					return err
				}
				if changes := changesSinceTakeover(dir); changes != "" {
					return fmt.Errorf("%s. Nothing was changed. To return to the state before the takeover, run `%s "+
						"--discard-changes`", changes, bootstrap.RollbackCommand(dir, walDir))
				}
				return nil
			}
			err := local.KeepOwner(filepath.Join(dir, datadir.Member), func() (err error) {
				aside, err = bootstrap.RollBack(dir, walDir, check)
				return err
			})
			if err == nil && walDir != "" {
				err = local.KeepOwner(walDir, func() error { return nil }) // The log of kvorum was set aside there.
			}
			if err != nil {
				return err
			}
			cli.SetResult(cmd, cli.Object{"data_dir": dir, "previous_data": aside})
			if aside != "" {
				fmt.Fprintf(cmd.OutOrStdout(), "The data of kvorum is now in %s.\n", aside)
			}
			fmt.Fprintf(cmd.OutOrStdout(), "etcd can start on %s. Roll back the other swapped members too.\n", dir)
			return nil
		},
	})
	cmd.Flags().StringVar(&walDir, "wal-dir", "", "the --wal-dir of etcd, if it had one")
	cmd.Flags().BoolVar(&discard, "discard-changes", false, "roll back although etcd lacks the changes since the takeover")
	return cmd
}

func checkEtcdFiles(cmd *cobra.Command, dir string) error {
	progress := tty.NewProgress(cmd)
	defer progress.Finish()
	if _, err := etcdimport.Check(cmd.Context(), etcdimport.Options{From: dir, Progress: progress.Set}); err != nil {
		return fmt.Errorf("etcd could not start on its files, so nothing was changed: %w", err)
	}
	return nil
}

// changesSinceTakeover describes what a rollback of a member would discard, or returns "" if that is certainly nothing.
func changesSinceTakeover(dir string) string {
	id, _ := bootstrap.ReadIdentity(dir) // Examine reports a damaged one.
	if id.Converted && !id.Started {
		return ""
	}
	r := restore.Examine([]string{dir})[0]
	continued, known := r.History.Etcd()
	switch {
	case id.Source != "" && r.Index == 0: // It has not received the data of the takeover.
		return ""
	case r.Err != nil || len(r.Damage) > 0 || !known:
		return "this member may have changes that etcd's files lack"
	case r.Index <= continued.GenesisIndex()+1: // The first entry of a leader is empty.
		return ""
	}
	return fmt.Sprintf("the cluster took over from etcd at revision %d, and has run since: this member is at revision "+
		"%d, and leases and users may have changed too", r.History.Ancestors[0].Revision, r.Revision)
}
