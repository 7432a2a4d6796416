package backups

import (
	"cmp"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/tty"
)

func restoreCommand(a *cli.App, r cli.Restorer) *cobra.Command {
	var o cli.RestoreOptions
	var compacted bool
	var unused uint64
	revisions := `Clients that have seen later revisions than the snapshot's, such as Kubernetes
caches, would miss changes. With --bump-revision and --mark-compacted they read
everything again. The number must be greater than the number of writes since the
snapshot.`
	example, bumpHelp := "--bump-revision 1000000000 --mark-compacted", "increase the revision by this number"
	compactedHelp := "mark all revisions before the new one as compacted (required with --bump-revision)"
	if r.Bump > 0 {
		revisions = `Revisions continue far above the snapshot's, and its history is compacted. So no fencing
token is used twice, and clients that have seen later revisions read everything again.
--bump-revision 0 keeps revisions and history, for a copy that no former client uses.`
		example, bumpHelp = "--bump-revision 0", "increase the revision by this number; 0 keeps revisions and history. For one member, the default grows with the clock"
		compactedHelp = "accepted for compatibility; a bump always compacts the history"
	}
	cmd := cli.Narrated(&cobra.Command{
		Use:   "restore FILE --data-dir DIR",
		Short: "Create the data directory of a new cluster from a snapshot",
		Long: `Create the data directory of a member of a new cluster from a snapshot of kvorum or
etcd, or from one full backup (*.db.zst). Then start the server with the same
--data-dir and --name.

For several members, restore the same file on each of them, with the same
--initial-cluster and token, and with the name and peer URLs of the member. To restore
the same file again, use a new token: it keeps out the members of the first restore.

` + revisions,
		Example: `
{{program}} snapshot restore backup.db --data-dir /var/lib/kvorum
{{program}} snapshot restore backup.db --data-dir /var/lib/kvorum ` + example + `
{{program}} snapshot restore backup.db --data-dir /var/lib/kvorum --name m1 \
    --initial-cluster m1=http://10.0.0.1:2380,m2=http://10.0.0.2:2380,m3=http://10.0.0.3:2380 \
    --initial-advertise-peer-urls http://10.0.0.1:2380`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return exit.BadArgsf("snapshot restore requires exactly one argument")
			}
			if r.Bump > 0 {
				o.DefaultBump = !cmd.Flags().Changed("bump-revision")
				if cmd.Flags().Changed("mark-compacted") && compacted != (o.BumpRevision > 0) {
					return exit.BadArgsf("the history is compacted unless --bump-revision is 0: remove --mark-compacted")
				}
			} else if compacted != (o.BumpRevision > 0) {
				return exit.BadArgsf("--mark-compacted required if --revision-bump > 0")
			}
			o.Snapshot = args[0]
			if !cmd.Flags().Changed("initial-cluster-token") {
				o.Token = "" // the restore derives the token from the file
			}
			finish := func() {}
			if r.Prepare != nil {
				var err error
				if finish, err = r.Prepare(cmd, &o); err != nil {
					return err
				}
			}
			if o.DataDir == "" {
				o.DataDir = o.Name + ".etcd"
			}
			progress := tty.NewProgress(cmd)
			o.Progress = progress.Set
			err := r.Restore(cmd.Context(), o)
			progress.Finish()
			if err != nil {
				return err
			}
			fmt.Fprintf(cmd.ErrOrStderr(), "Restored %s to %s\n", o.Snapshot, o.DataDir)
			cli.SetResult(cmd, cli.Object{"file": o.Snapshot, "data_dir": o.DataDir})
			finish()
			return nil
		},
	})
	identityFlag(a, cmd, &o.IdentityFile)
	fs := cmd.Flags()
	fs.StringVar(&o.DataDir, "data-dir", "",
		"directory to create, which must be empty or not exist "+cmp.Or(r.DefaultDataDir, "(default NAME.etcd)"))
	fs.StringVar(&o.WALDir, "wal-dir", "", "--wal-dir of the server, if it has one: it must be empty")
	fs.StringVar(&o.Name, "name", "default", "name of this member")
	fs.StringVar(&o.InitialCluster, "initial-cluster", "default=http://localhost:2380", "all members of the new cluster: NAME=URL,...")
	fs.StringVar(&o.Token, "initial-cluster-token", "etcd-cluster", "distinguishes the cluster from others with the same members; the default also depends on the file")
	fs.StringVar(&o.PeerURLs, "initial-advertise-peer-urls", "http://localhost:2380", "peer URLs of this member, as in --initial-cluster")
	fs.BoolVar(&o.SkipHashCheck, "skip-hash-check", false, "accept a file without a hash, such as a copy of member/snap/db")
	fs.Uint64Var(&o.BumpRevision, "bump-revision", r.Bump, bumpHelp)
	fs.BoolVar(&compacted, "mark-compacted", false, compactedHelp)
	fs.Uint64Var(&unused, "initial-memory-map-size", 0, "accepted for compatibility; has no effect")
	return cmd
}
