// Package recovery implements the commands that create or replace a data directory: restore, recover, import and
// rejoin.
package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/servercmd/local"
	"github.com/kvorum/kvorum/internal/cli/servercmd/tuning"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/health/procedure"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/restore"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/shell"
	"github.com/kvorum/kvorum/internal/system/timeparse"
)

// RestoreSnapshot implements "snapshot restore".
func RestoreSnapshot(ctx context.Context, o cli.RestoreOptions) error {
	return restoreSnapshot(ctx, o, false)
}

// RestoreSnapshotForEtcd implements "snapshot restore" under the names of etcd's tools, with etcd's directory layout.
func RestoreSnapshotForEtcd(ctx context.Context, o cli.RestoreOptions) error {
	return restoreSnapshot(ctx, o, true)
}

func restoreSnapshot(ctx context.Context, o cli.RestoreOptions, etcdLayout bool) error {
	local.KeepFilesPrivate()
	cluster, err := config.ParseInitialCluster(o.InitialCluster)
	if err != nil {
		return err
	}
	peerURLs, err := config.ParseURLs(strings.Split(o.PeerURLs, ","))
	if err != nil {
		return err
	}
	var now time.Time
	if o.DefaultBump && len(cluster) == 1 {
		now = time.Now()
	}
	tuning.PrepareLoad()
	run := func() error {
		return restore.Run(ctx, restore.Options{
			Snapshot: o.Snapshot, IdentityFile: o.IdentityFile, DataDir: o.DataDir, WALDir: o.WALDir, EtcdLayout: etcdLayout,
			Name: o.Name, InitialCluster: cluster, Token: o.Token, PeerURLs: peerURLs,
			SkipHashCheck: o.SkipHashCheck, BumpRevision: o.BumpRevision, Now: now, Progress: o.Progress,
			HoldFormat: holdsFormat(),
		})
	}
	return local.KeepOwner(o.DataDir, func() error {
		if o.WALDir == "" {
			return run()
		}
		return local.KeepOwner(o.WALDir, run)
	})
}

// holdsFormat reports whether the variables of the server on this machine hold the data format. They may be invalid
// otherwise, for example if they are meant for etcd.
func holdsFormat() bool {
	settings, _, err := config.Parse(nil, local.ServerVariables("HOLD_FORMAT"), "kvorum")
	return err == nil && settings.HoldFormat
}

// ServerRestorer is "snapshot restore" under the name kvorum. It uses the data directory of "kvorum server" by default,
// and prints the command that starts the server.
var ServerRestorer = cli.Restorer{
	Restore: RestoreSnapshot, Prepare: prepareForServer, DefaultDataDir: "(default: as for kvorum server)", Bump: state.DefaultBump,
}

func prepareForServer(cmd *cobra.Command, o *cli.RestoreOptions) (finish func(), err error) {
	w, given, link := cmd.ErrOrStderr(), o.DataDir, ""
	name := ""
	if cmd.Flags().Changed("name") {
		name = o.Name
	}
	if given == "" {
		settings, err := local.ServerSettings(name)
		if err != nil {
			return nil, err
		}
		o.DataDir, link = settings.DataDir, o.Name+".etcd"
		if hasMember(o.DataDir) && isAbsent(link) {
			// As in etcd, a script may restore, delete NAME.etcd and restore again.
			fmt.Fprintf(w, "Warning: %s already contains data, which a server without --data-dir "+
				"still uses. Restoring to %s instead.\n", o.DataDir, link)
			given, o.DataDir, link = link, link, ""
		}
	}
	start := local.StartCommand(given, o.DataDir)
	if name != "" && strings.HasPrefix(start, "kvorum server") {
		start += " --name " + shell.Quote(name)
	}
	return func() {
		warnWithoutAuth(cmd.Context(), w, restore.Options{Snapshot: o.Snapshot, IdentityFile: o.IdentityFile, DataDir: o.DataDir})
		explainBump(w, *o)
		if link != "" {
			linkDataDir(w, link, o.DataDir)
		}
		fmt.Fprintf(w, "Start the server, with its other flags:\n\n  %s\n", start)
	}, nil
}

// explainBump prints what the default of --bump-revision has done.
func explainBump(w io.Writer, o cli.RestoreOptions) {
	if !o.DefaultBump {
		return
	}
	if cluster, _ := config.ParseInitialCluster(o.InitialCluster); len(cluster) == 1 { // the restore has validated it
		fmt.Fprintln(w, "Revisions continue above all earlier ones, and the history is compacted. --bump-revision 0 keeps both.")
		return
	}
	fmt.Fprintf(w, "Revisions continue %d higher, and the history is compacted. That number is constant, so that all members agree.\n"+
		"A second restore of this file needs a larger --bump-revision on all members: above the last revision of the first restored cluster.\n",
		o.BumpRevision)
}

// hasMember reports whether a directory contains the data of a member.
func hasMember(dataDir string) bool {
	id, err := bootstrap.ReadIdentity(dataDir)
	return err == nil && id != bootstrap.Identity{}
}

func isAbsent(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, os.ErrNotExist)
}

// warnWithoutAuth warns if authentication is disabled in a snapshot. The cluster may have enabled it since, and the
// restore would then silently give every client full access.
func warnWithoutAuth(ctx context.Context, w io.Writer, o restore.Options) {
	if enabled, err := o.AuthEnabled(ctx); err != nil {
		fmt.Fprintf(w, "Warning: cannot determine whether authentication is enabled in %s: %v\n", o.Snapshot, err)
	} else if !enabled {
		fmt.Fprintln(w, "Warning: authentication is disabled in this snapshot, so every client has full access.\n"+
			"If the cluster needs it, enable it before clients can reach the server: see \"kvorum auth --help\".")
	}
}

// linkDataDir makes NAME.etcd in the working directory a link to a restored data directory. That is where etcd
// restores to, and a script that starts a server there would otherwise get an empty store.
func linkDataDir(w io.Writer, link, dataDir string) {
	target, err := filepath.Abs(dataDir)
	if err == nil {
		err = os.Symlink(target, link)
	}
	linked, linkErr := os.Stat(link)
	restored, restoredErr := os.Stat(dataDir)
	switch {
	case err == nil:
		fmt.Fprintf(w, "%s is a link to it.\n", link)
	case linkErr != nil || restoredErr != nil || !os.SameFile(linked, restored):
		fmt.Fprintf(w, "Warning: %s does not contain the restored data: %v\n", link, err)
	}
}

// RestoreCommand returns the command restore.
func RestoreCommand(*cli.App) *cobra.Command {
	var o restore.ArchiveOptions
	var at, identity, name string
	cmd := cli.Narrated(&cobra.Command{
		Use:   "restore [LOCATION]",
		Short: "Restore the data of a cluster from its backups",
		Long: `Restore the data of a cluster from its automatic backups (--backup-to), to the latest state
or to a point in time. Stop the server first. The old contents of its data directory are kept.

Run it on one member only. The result is a single-member cluster; add the others with
"kvorum rejoin". Backups do not contain the CA of the cluster. If the data directory has lost
it, pass a copy as --authority-file, so that clients keep working.

The revision is bumped far above the last saved one, and earlier history is compacted. This
makes clients that have seen later revisions, such as Kubernetes caches, read everything
again. --bump-revision=0 disables it.

If authentication is enabled in the newest saved state, a restore of an earlier state keeps
the newest users and roles, so that it grants no access that was withdrawn since.

To restore one folder while the cluster keeps running, use "kvorum restore-prefix --backup".

LOCATION is the value of --backup-to: a directory, or ` + config.BackupURLForms() + `.
It is not needed if KVORUM_BACKUP_TO is set, which servers read too. It may also be one
full backup (*.db.zst) or a snapshot, which lacks the later changes.`,
		Example: `
kvorum restore /mnt/backups
kvorum restore /mnt/backups --at "2026-12-22 15:04:05"
kvorum restore /mnt/backups --at 10m          # ten minutes ago`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if cmd.Flags().Changed("at") && at == "" { // as from an unset variable; the newest state is not what was meant
				return errors.New("--at is empty: name a state, or omit the flag to restore the newest one")
			}
			local.UseServiceBackups()
			tuning.PrepareProcess(cmd.Context())
			settings, err := local.ServerSettings(name)
			if err != nil {
				return err
			}
			if !cmd.Flags().Changed("bump-revision") {
				o.Now = time.Now()
			}
			chosen := o.DataDir != "" || name != ""
			o.DataDir = cmp.Or(o.DataDir, settings.DataDir)
			location := settings.Backup.To
			if len(args) > 0 {
				location = args[0]
			}
			if location == "" {
				return errors.New("the backup location is missing: pass it as an argument, or set KVORUM_BACKUP_TO")
			}
			if o.AuthorityFile != "" {
				if _, err := certificate.ReadAuthority(o.AuthorityFile); err != nil {
					return fmt.Errorf("--authority-file: %w", err)
				}
			}
			if at != "" {
				point, err := timeparse.ParsePoint(at, time.Now())
				if err != nil {
					return fmt.Errorf("--at: %w", err)
				}
				if point.Revision > 0 && o.Revision > 0 {
					return errors.New("--at and --revision both name a revision: remove one of them")
				}
				o.At, o.Revision = point.Time, cmp.Or(point.Revision, o.Revision)
			}
			if o.AuthorityFile == "" && mayLoseAuthority(settings, o.DataDir) {
				warnBeforeNewAuthority(cmd.ErrOrStderr(), o.DataDir)
			}
			progress := tty.NewProgress(cmd)
			o.Progress = progress.Set
			o.HoldFormat = settings.HoldFormat
			o.From = archive.Options{Location: location, IdentityFile: identity}
			var r restore.Restored
			err = local.KeepOwner(o.DataDir, func() (err error) {
				r, err = restore.FromArchive(cmd.Context(), o)
				return err
			})
			progress.Finish()
			if errors.Is(err, restore.ErrNoBackup) { // the argument may be a prefix of keys
				err = fmt.Errorf(`%w, or use "kvorum restore-prefix" to restore a folder of keys`, err)
			}
			if err != nil {
				return fmt.Errorf("%w; nothing was restored, and %s is unchanged", err, o.DataDir)
			}
			cli.SetResult(cmd, cli.Object{
				"revision": r.Revision, "time": r.Time, "data_dir": o.DataDir, "previous_data": r.Kept,
				"warnings": cli.List(strings.FieldsFunc(r.Warning, func(r rune) bool { return r == '\n' })),
			})
			out := cmd.OutOrStdout()
			fmt.Fprintf(out, "Restored revision %d, the state at %s, to %s.\n", r.Revision, r.Time.Local().Format(time.DateTime), o.DataDir)
			if !r.UsersSaved.IsZero() {
				fmt.Fprintf(out, "Users and roles are the newest saved ones, of %s. --old-users restores those of the earlier state.\n",
					r.UsersSaved.Local().Format(time.DateTime))
			}
			for line := range strings.Lines(r.Warning) {
				fmt.Fprintln(cmd.ErrOrStderr(), "Warning:", strings.TrimSpace(line))
			}
			printNextSteps(out, o.DataDir, r.Kept, chosen, isPodCommand())
			return nil
		},
	})
	fs := cmd.Flags()
	fs.StringVar(&at, "at", "", "state to restore: "+timeparse.PointHelp)
	fs.Int64Var(&o.Revision, "revision", 0, "restore the state at this revision")
	fs.StringVar(&o.DataDir, "data-dir", "", "data directory of the server (default: as for kvorum server)")
	fs.StringVar(&name, "name", "", "name of the member on this machine, if its server has --name but no --data-dir")
	fs.StringVar(&identity, "identity", "", "file with the age private key for encrypted backups")
	fs.StringVar(&o.AuthorityFile, "authority-file", "", "copy of the cluster's tls/authority.pem, if the data directory has lost it")
	fs.Uint64Var(&o.BumpRevision, "bump-revision", state.DefaultBump, "increase the revision by this number; 0 keeps revisions and history. The default grows with the clock")
	fs.BoolVar(&o.OldUsers, "old-users", false, "restore the users and roles of the chosen state too, instead of the newest saved ones")
	addHistoryFlag(cmd, &o)
	return cmd
}

// isPodCommand reports whether this process is the command of a container in Kubernetes. That container ends with it, so
// no further command can be run there.
func isPodCommand() bool { return os.Getpid() == 1 && os.Getenv("KUBERNETES_SERVICE_HOST") != "" }

// printNextSteps prints how to start the restored cluster.
// chosen is false if dataDir is the default.
func printNextSteps(out io.Writer, dataDir, previous string, chosen, inPod bool) {
	if previous != "" {
		fmt.Fprintf(out, "The previous data is now in %s. Delete it when you no longer need it.\n", previous)
	}
	if inPod {
		if !keepsAuthority(dataDir) {
			warnOfNewAuthority(out, dataDir)
		}
		fmt.Fprintln(out, "If this is the state that you expect, delete the volumes of the other members, and then start all members.\n"+
			"The empty ones join this one. See \"Restore a backup\" in docs/guides/kubernetes.md.")
		return
	}
	fmt.Fprint(out, procedure.StartRestored(local.StartCommand(dataDir, dataDir)))
	if all := local.DataDirs(); !chosen && previous == "" && len(all) > 1 {
		fmt.Fprintf(out, "\nThe other members on this machine are unchanged. To restore in place of one, add "+
			"--name with one of %s.\n", strings.Join(local.BaseNames(all), ", "))
	}
	fmt.Fprintln(out)
	var former restore.Remains
	if previous != "" {
		former = restore.Examine([]string{previous})[0] // its members are unknown if it cannot be read
	}
	if len(former.Others) == 0 {
		printAfterRestore(out, dataDir, nil)
		return
	}
	var names []string
	for _, m := range former.Others {
		names = append(names, printer.Escape(cmp.Or(m.Name, printer.HexID(uint64(m.ID)))))
	}
	slices.Sort(names)
	fmt.Fprintf(out, "Do not restore on the other members (%s): each would become a separate cluster.\n", strings.Join(names, ", "))
	if id, _ := bootstrap.ReadIdentity(previous); id.Certified {
		former.PeerURLs = nil // if the CA is lost, the others need a token for the new one
	}
	printAfterRestore(out, dataDir, former.PeerURLs)
}
