package backups

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
)

func downloadCommand(a *cli.App) *cobra.Command {
	var identity, history string
	var revision int64
	cmd := cli.Narrated(&cobra.Command{
		Use:   "download FILE [LOCATION]",
		Short: "Write a backup to a file, in the format of \"snapshot save\"",
		Long: `Write the newest backup, or another one, to a file. "{{program}} snapshot restore" and etcd
can restore it. It does not contain the changes since the backup.`,
		Example: "{{program}} backup download backup.db /mnt/backups",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return exit.BadArgsf("the output file is missing")
			}
			to, err := newTarget(a, cmd, args[0])
			if err != nil {
				return err
			}
			location, err := locate(a, cmd, args[1:])
			if err != nil {
				return err
			}
			from, err := archive.Open(archive.Options{Location: location, IdentityFile: identity})
			if err != nil {
				return err
			}
			all, err := from.List(cmd.Context())
			if err != nil {
				return err
			}
			if all, err = all.Select(history); err != nil {
				return err
			}
			if revision > 0 {
				all.Backups = slices.DeleteFunc(all.Backups, func(b archive.Backup) bool { return b.Revision != revision })
			}
			b, ok := all.Newest(time.Time{})
			if !ok && revision > 0 {
				return &exit.Failure{Code: exit.NotFound, Err: fmt.Errorf("there is no backup of revision %d", revision)}
			}
			if !ok {
				return &exit.Failure{Code: exit.NotFound, Err: errors.New("there is no backup")}
			}
			if err := download(cmd, from, b, to); err != nil {
				return err
			}
			cli.SetResult(cmd, cli.Object{"file": args[0], "revision": b.Revision})
			fmt.Fprintf(to.messages(), "Revision %d is in %s\n", b.Revision, args[0])
			return nil
		},
	})
	cmd.Flags().StringVar(&identity, "identity", "", "file with the age private key for encrypted backups")
	cmd.Flags().Int64Var(&revision, "revision", 0, "revision of the backup (default: the newest one)")
	historyFlag(cmd, &history)
	return cmd
}

func download(cmd *cobra.Command, from *archive.Archive, b archive.Backup, to target) error {
	return to.write(func(file io.Writer) error {
		hash := etcdfile.NewStreamHash()
		if err := from.Read(cmd.Context(), b, io.MultiWriter(file, hash)); err != nil {
			return err
		}
		return hash.Check()
	})
}
