// Package backups implements the commands backup and snapshot, and those that work on the files of a stopped server.
package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/connect/cluster"
)

// Command returns the commands for the archive in which servers store their backups.
func Command(a *cli.App) *cobra.Command {
	var history string
	list := &cobra.Command{
		Use:     "list [LOCATION]",
		Short:   "List the backups, oldest first",
		Example: "{{program}} backup list /mnt/backups",
		RunE: func(cmd *cobra.Command, args []string) error {
			location, err := locate(a, cmd, args)
			if remote, ok := errors.AsType[*remoteError](err); ok && history == "" {
				return a.Print(cmd, backupsOutput(remote.backups, nil))
			}
			if err != nil {
				return err
			}
			from, err := archive.Open(archive.Options{Location: location})
			if err != nil {
				return err
			}
			all, err := from.List(cmd.Context())
			if err != nil {
				return err
			}
			if history != "" {
				if all, err = all.Select(history); err != nil {
					return err
				}
			}
			return a.Print(cmd, backupsOutput(all.Backups, all.Branches()))
		},
	}
	historyFlag(list, &history)

	var identity string
	var every bool
	var restore trial
	verify := cli.Narrated(&cobra.Command{
		Use:   "verify [LOCATION]",
		Short: "Read the newest backup and check that it is complete and undamaged",
		Long: `Read the newest backup and the later changes (or all files), and check that they are
complete and undamaged. Without a private key, encrypted files are only compared with their
checksums. The command also fails if a copy of the cluster has saved different changes there,
unless --history chooses one branch.

Damage is reported to the cluster at --endpoints, which records it and makes a new backup.`,
		Example: "{{program}} backup verify /mnt/backups --all",
		RunE: func(cmd *cobra.Command, args []string) error {
			location, err := locate(a, cmd, args)
			if err != nil {
				return err
			}
			o := archive.Options{Location: location, IdentityFile: identity, CheckOnce: every}
			var result verified
			if err := verifyArchive(cmd, o, history, &result); err != nil {
				reportDamage(a, cmd, &result)
				return err
			}
			return restore.run(a, cmd, cli.TrialOptions{From: o, History: history}, &result)
		},
	})
	historyFlag(verify, &history)
	restore.register(a, verify)
	verify.Flags().BoolVar(&every, "all", false, "verify all backups and changes")
	verify.Flags().StringVar(&identity, "identity", "", "file with the age private key for encrypted backups")

	var recipients []string
	var pieces bool
	now := cli.Narrated(&cobra.Command{
		Use:        "now [LOCATION]",
		Short:      "Create a backup",
		SuggestFor: []string{"create", "make", "run", "save"},
		Long: `Create a backup of the cluster at --endpoints. The data passes through a temporary file on
this machine. The servers of the cluster treat the backup as one of their own if it is
written to their destination.

If the destination contains encrypted backups and no public keys are given, the server creates
the backup with its own settings. The command never adds an unencrypted backup there.`,
		Example: "{{program}} backup now /mnt/backups",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(recipients) == 0 {
				if keys, _ := cluster.Variable("BACKUP_RECIPIENTS"); keys != "" {
					recipients = strings.Split(keys, ",")
				}
			}
			if value, _ := cluster.Variable("BACKUP_PIECES"); value != "" && !cmd.Flags().Changed("pieces") {
				var err error
				if pieces, err = config.ParseBool(value); err != nil {
					return exit.BadArgsf("KVORUM_BACKUP_PIECES must be true or false, not %q", value)
				}
			}
			location, err := locationOf(args)
			if errors.Is(err, errNoLocation) && len(recipients) == 0 && !pieces {
				return backupAtServer(a, cmd)
			}
			if errors.Is(err, errNoLocation) { // the server would use its own settings
				location, err = locate(a, cmd, args)
			}
			if err != nil {
				return err
			}
			return backupNow(a, cmd, archive.Options{Location: location, Recipients: recipients}, pieces)
		},
	})
	now.Flags().StringSliceVar(&recipients, "recipients", nil, "age public keys to encrypt the backup for (default $KVORUM_BACKUP_RECIPIENTS)")
	now.Flags().BoolVar(&pieces, "pieces", false, "incremental backup: store only the pieces that earlier backups lack (default $KVORUM_BACKUP_PIECES)")

	return cli.Family(&cobra.Command{
		Use:   "backup",
		Short: "Manage backups: now, list, verify, download",
		Long: `Create, list, verify and download backups. Servers create them automatically if they are started with
--backup-to; "{{program}} restore" restores them.

LOCATION is the value of --backup-to: a directory, or ` + config.BackupURLForms() + `.
The default is KVORUM_BACKUP_TO, which servers read too, or else the destination of the
cluster at --endpoints.`,
		Example: "{{program}} backup list /mnt/backups",
		PersistentPreRun: func(*cobra.Command, []string) {
			if a.Hooks.BeforeBackup != nil {
				a.Hooks.BeforeBackup()
			}
		},
	}, now, list, verify, downloadCommand(a))
}

func historyFlag(cmd *cobra.Command, history *string) {
	cmd.Flags().StringVar(history, "history", "", "use only the backups of the history with this ID, or its first digits")
}

// backupsOutput lists backups. Without branches, it omits the newest state that can be restored.
func backupsOutput(backups []archive.Backup, branches []archive.Branch) printer.Output {
	type list struct {
		Backups []archive.Backup `json:"backups"`
		Latest  *archive.Backup  `json:"latest,omitempty"` // the newest state that can be restored

		Histories []archive.Branch `json:"histories,omitempty"` // set only if there are several lineages
	}
	shown := list{Backups: cli.List(backups)}
	var latest archive.Backup
	if len(branches) > 0 {
		latest = branches[len(branches)-1].State
		shown.Latest = &latest
	}
	if len(branches) > 1 {
		shown.Histories = branches
	}
	table := func() (header []string, rows [][]string) {
		for _, b := range backups {
			rows = append(rows, []string{
				b.Time.Local().Format(time.DateTime), fmt.Sprint(b.Revision), humanize.IBytes(uint64(b.Size)), fmt.Sprint(b.Encrypted),
			})
		}
		return []string{"time", "revision", "size", "encrypted"}, rows
	}
	return printer.Output{
		JSON:  shown,
		Table: table,
		Simple: func(p *printer.Printer) {
			if len(backups) == 0 {
				p.Linef("There is no backup.")
				return
			}
			header, rows := table()
			for _, row := range append([][]string{header}, rows...) {
				p.Row("%-20s %12s %10s  %s", row...)
			}
			if len(branches) > 0 {
				p.Linef("\nThe newest state that can be restored is of %s, revision %d.", latest.Time.Local().Format(time.DateTime), latest.Revision)
			}
			if len(branches) > 1 {
				p.Linef("\nThe backups belong to %d histories. To restore, choose one:", len(branches))
				for _, b := range branches {
					p.Linef("  --history %s", b)
				}
			}
		},
		Fields: func(p *printer.Printer) {
			for _, b := range backups {
				p.Field("Time", b.Time.Unix())
				p.Field("Revision", b.Revision)
				p.Field("Size", b.Size)
				p.Field("Encrypted", b.Encrypted)
				p.Linef("")
			}
		},
	}
}

// temporaryFile creates an unlinked file. It falls back to the working directory, because a container may have no
// writable temporary directory.
func temporaryFile() (*os.File, error) {
	file, err := os.CreateTemp("", "kvorum-backup-*")
	if err != nil {
		var hereErr error
		if file, hereErr = os.CreateTemp(".", "kvorum-backup-*"); hereErr != nil {
			return nil, fmt.Errorf("the snapshot needs a temporary file: set TMPDIR to a directory with space for it: %w", errors.Join(err, hereErr))
		}
	}
	if err := os.Remove(file.Name()); err != nil {
		file.Close()
		return nil, err
	}
	return file, nil
}

// describe sets the revision of a backup, and its time if the snapshot records one. That time is preferred because
// servers name their backups by their own clocks, and the local clock may be wrong.
func describe(content *etcdfile.File, b *archive.Backup) (etcdfile.Status, error) {
	status, err := content.Status()
	if err != nil {
		return status, err
	}
	compacted, err := content.Compacted()
	if err != nil {
		return status, err
	}
	b.Revision = max(1, status.Revision, compacted) // an empty store has revision 1
	taken, err := content.Taken()
	b.Time = cmp.Or(taken, b.Time)
	return status, err
}

func backupNow(a *cli.App, cmd *cobra.Command, o archive.Options, pieces bool) error {
	to, err := archive.Open(o)
	if err != nil {
		return err
	}
	all, err := to.List(cmd.Context())
	if err != nil {
		return err
	}
	if to.CheckEncryption(all) != nil {
		return backupByServer(a, cmd, to, o.Location)
	}
	// The revision is part of the name, and known only once the whole snapshot is here.
	file, err := temporaryFile()
	if err != nil {
		return err
	}
	defer file.Close()
	var b archive.Backup
	err = a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		s.WarnWithoutQuorum(ctx)
		stream, err := pb.NewMaintenanceClient(s.ActiveConnection()).Snapshot(ctx, &pb.SnapshotRequest{})
		if err != nil {
			return err
		}
		if _, err := stream.Header(); err != nil { // the server takes the snapshot before it sends the header
			return err
		}
		b.Time = time.Now()
		_, err = receiveSnapshot(a, cmd, stream, file)
		return err
	}, cli.Needs(rights.Backup), cli.NoDeadline)
	if err != nil {
		return err
	}
	info, err := file.Stat()
	if err != nil {
		return err
	}
	content, err := etcdfile.Open(file, info.Size())
	if err != nil {
		return err
	}
	status, err := describe(content, &b)
	if err != nil {
		return err
	}
	own, err := content.Lineage()
	if err != nil {
		return err
	}
	claim, err := all.Claim(archive.Cluster{Lineage: own, Revision: b.Revision})
	if err != nil {
		return err
	}
	b = claim.Tag(b)
	if pieces {
		same, err := etcdfile.CopyOf(content)
		if err != nil {
			return err
		}
		b.VerifyReused = true // this command does not know which damage the cluster has recorded
		b, err = to.SavePieces(cmd.Context(), b, same)
		if err != nil {
			return err
		}
		cli.SetResult(cmd, b)
		fmt.Fprintf(cmd.OutOrStdout(), "Saved revision %d with %d keys in %s, of which %s are new\n",
			b.Revision, status.Keys, humanize.IBytes(uint64(b.Size)), humanize.IBytes(uint64(b.Added)))
		if b.Damaged > 0 {
			fmt.Fprintf(cmd.ErrOrStderr(), "Earlier backups are damaged: %d of their pieces could not be used. \"backup verify --all\" shows which backups.\n", b.Damaged)
		}
		if b.Unlocked != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "Object Lock may not protect this backup: %v\n", b.Unlocked)
		}
		return nil
	}
	b, err = to.Save(cmd.Context(), b, func(w io.Writer) error {
		_, err := io.Copy(w, io.NewSectionReader(file, 0, info.Size()))
		return err
	})
	if err != nil {
		return err
	}
	cli.SetResult(cmd, b)
	fmt.Fprintf(cmd.OutOrStdout(), "Saved revision %d with %d keys in %s\n", b.Revision, status.Keys, humanize.IBytes(uint64(b.Size)))
	return nil
}
