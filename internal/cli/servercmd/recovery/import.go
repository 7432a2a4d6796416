package recovery

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/backup/etcdwal"
	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/servercmd/local"
	"github.com/kvorum/kvorum/internal/cli/servercmd/tuning"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/server/etcdimport"
	"github.com/kvorum/kvorum/internal/server/restore"
)

// ImportCommand returns the command import.
func ImportCommand(*cli.App) *cobra.Command {
	var o etcdimport.Options
	var check bool
	cmd := cli.Narrated(&cobra.Command{
		Use:   "import <etcd's data directory>...",
		Short: "Import the data of a stopped etcd server",
		Long: `Write the data of a stopped etcd server of version 3.4 to 3.7 into a new data
directory. Nothing in the old one changes, so etcd can be started again.

The new directory has all keys with their revisions and history, leases, users and
roles, including changes that etcd had not yet written to its database. Keys of the
v2 API are merged with the v3 keys.

The result is a single-member cluster. If etcd had several members, stop them all and
name all their directories, or copies of them: the most up-to-date one is imported.

A server can instead convert the directory in place, and keep the cluster: see
docs/etcd/replace-etcd.md. With --check, this command only reports whether that will work and
how much disk space it needs. etcd may be running then. Add "--" and the flags of etcd to
check them too, and to compare the keys with those of the other members. After "--", the
ETCD_* variables apply as well.`,
		Example: `
kvorum import /var/lib/etcd
kvorum import /var/lib/etcd --data-dir /var/lib/kvorum
kvorum import /mnt/m1 /mnt/m2 /mnt/m3 --data-dir /var/lib/kvorum
kvorum import --check /var/lib/etcd
kvorum import --check /var/lib/etcd -- --config-file /etc/etcd/etcd.yaml`,
		Args: func(cmd *cobra.Command, args []string) error {
			if dash := cmd.ArgsLenAtDash(); check && dash > 0 {
				args = args[:dash]
			}
			if len(args) == 0 {
				return errors.New("import needs the data directory of etcd, such as /var/lib/etcd")
			}
			if check && (len(args) > 1 || o.To != "") {
				return errors.New("--check examines one directory and writes none: run it on each member, without --data-dir")
			}
			if len(args) > 1 && o.WAL != "" {
				return errors.New("--wal-dir applies to one directory: make member/wal in each a link to its log")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			tuning.PrepareProcess(cmd.Context())
			if check {
				o.From = args[0]
				return checkImport(cmd, o, args[1:])
			}
			flag := o.To
			o.From, o.HoldFormat = args[0], holdsFormat()
			if flag == "" {
				settings, err := local.ServerSettings("")
				if err != nil {
					return err
				}
				o.To = settings.DataDir
			}
			progress := tty.NewProgress(cmd)
			o.Progress = progress.Set
			if len(args) > 1 {
				var all []restore.Remains
				for _, o.From = range args {
					all = append(all, etcdimport.Examine(cmd.Context(), o))
				}
				progress.Finish()
				best, err := chooseImport(cmd.OutOrStdout(), all, flag)
				if err != nil {
					return err
				}
				progress = tty.NewProgress(cmd)
				o.From, o.Progress = best, progress.Set
			}
			var summary etcdimport.Summary
			err := local.KeepOwner(o.To, func() (err error) {
				summary, err = etcdimport.Run(cmd.Context(), o)
				return err
			})
			progress.Finish()
			if errors.Is(err, etcdwal.ErrInUse) {
				return fmt.Errorf("%w: stop it first, or import a copy of the directory", err)
			}
			if err != nil {
				return fmt.Errorf("%w; nothing was imported, and %s is unchanged", err, o.From)
			}
			cli.SetResult(cmd, cli.Object{
				"from": o.From, "data_dir": o.To, "version": summary.Version, "member": summary.Member,
				"revision": summary.Revision, "keys": summary.Keys, "leases": summary.Leases, "users": summary.Users,
			})
			printSummary(cmd.OutOrStdout(), o, summary, len(args) > 1, local.StartCommand(flag, o.To))
			return nil
		},
	})
	cmd.Flags().StringVar(&o.To, "data-dir", "", "the new data directory (default: that of kvorum server)")
	cmd.Flags().StringVar(&o.WAL, "wal-dir", "", "the --wal-dir of etcd, if it had one")
	cmd.Flags().BoolVar(&check, "check", false, "import nothing; report whether a server can convert the directory in place")
	return cmd
}

// chooseImport prints the directories of several members, and returns the one to import.
func chooseImport(w io.Writer, all []restore.Remains, dataDir string) (string, error) {
	printRemains(w, all)
	if err := checkUsable(all, "imported"); err != nil {
		return "", err
	}
	best, err := choose(w, all, "import", dataDir)
	fmt.Fprintln(w)
	return best.Dir, err
}

// printSummary prints the result. compared is set if the directory was chosen among several.
func printSummary(w io.Writer, o etcdimport.Options, s etcdimport.Summary, compared bool, start string) {
	row := func(name, format string, args ...any) {
		fmt.Fprintf(w, "  %-10s %s\n", name, fmt.Sprintf(format, args...))
	}
	fmt.Fprintf(w, "Imported %s into %s:\n\n", o.From, o.To)
	row("etcd", "version %s, member %s of %d", s.Version, s.Member, s.Members)
	row("revision", "%d", s.Revision)
	row("keys", "%d", s.Keys)
	row("leases", "%d", s.Leases)
	authentication := "disabled"
	if s.Authentication {
		authentication = "enabled"
	}
	row("users", "%d, authentication is %s", s.Users, authentication)
	row("log", "up to entry %d; %d changes were newer than the database; last term %d",
		s.LastEntry, s.Requests, s.LastTerm)
	if s.V2Nodes+len(s.V2Conflicts) > 0 {
		row("v2 keys", "%d, now also visible in the v3 API", s.V2Nodes)
	}
	fmt.Fprintln(w)

	if s.Incomplete {
		fmt.Fprintln(w, "The last write to the log was interrupted. It was not acknowledged to any client.")
	}
	if s.LogTooShort {
		fmt.Fprintln(w, "Warning: the log ends before the database. Its files are damaged or incomplete, and\nthe last changes may be missing.")
	}
	if s.Members > 1 && !compared {
		fmt.Fprintf(w, "This was one of %d members, and another may have changes that it lacks. Name all their\n"+
			"directories in one command. If you import them separately, keep the result with the highest\n"+
			"last term, and among those the one with the highest entry.\n", s.Members)
	}
	if s.Members > 1 {
		fmt.Fprintln(w, "The new cluster has one member; others join it with the command that \"kvorum join-token\" prints.")
	}
	if len(s.V2Conflicts) > 0 {
		fmt.Fprintf(w, "Not imported, because v3 keys have the same names: %s\n", strings.Join(s.V2Conflicts, " "))
	}
	if s.V2Authentication {
		fmt.Fprintln(w, "Warning: the users of the v2 API were not imported. The v3 users apply to both APIs: unless their\n"+
			"authentication is enabled, any client can read and write the v2 keys.")
	}
	if len(s.Alarms) > 0 {
		slices.Sort(s.Alarms)
		fmt.Fprintf(w, "etcd had these alarms, which are not imported: %s\n", strings.Join(slices.Compact(s.Alarms), " "))
	}
	fmt.Fprintf(w, "Start the server, with the other flags that etcd had but without --initial-cluster:\n\n  %s\n", start)
}
