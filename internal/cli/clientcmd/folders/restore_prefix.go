package folders

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/history"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/system/shell"
)

type restoreFlags struct {
	at, until       history.RevisionFlag
	backup          backupFlags
	dryRun, skipTTL bool
	hider           hider
	wait            waitFlag
	confirmation    cli.Confirmation
	allKeys         cli.AllKeys
}

// restored is the result of restore-prefix.
type restored struct {
	Prefix   string `json:"prefix"`
	At       int64  `json:"at"`
	DryRun   bool   `json:"dry_run"`
	Changes  int    `json:"changes"` // planned
	Kept     int    `json:"kept"`    // keys that differ but stay, because of a lease, a TTL or --until
	Written  int    `json:"written"`
	Deleted  int    `json:"deleted"`
	Revision int64  `json:"revision"` // of the last write, or 0

	Machines []awaitedMachine `json:"machines"` // with --wait
}

// RestorePrefixCommand returns the command restore-prefix.
func RestorePrefixCommand(a *cli.App) *cobra.Command {
	var flags restoreFlags
	cmd := &cobra.Command{
		Use:   "restore-prefix <prefix>",
		Short: "Restore the keys with a prefix to an earlier revision or time",
		Long: `Restore all keys with a prefix to their state at an earlier revision or time, while the cluster
runs: changed and deleted keys get their values back, and keys that did not exist are
deleted. On a terminal, the command shows what would change, and asks. With --until, only
changes up to that state are undone: keys that were changed later stay as they are.

The state comes from the cluster's history. After a compaction, add --backup with the location
of the backups (--backup-to), or with a snapshot file. --at then defaults to the newest saved
state. The command restores a temporary copy in $TMPDIR, and deletes it again.

Prefixes match literally: /config also matches /config-old/, but /config/ does not.

Keys with a lease stay as they are, since running programs own them. So do keys that change
concurrently. A TTL of the v2 API is not restored. All keys are restored at one revision, unless
they exceed the limits of a transaction. A restored queue loses its later delays, claims and
deduplication IDs, although they have leases.`,
		Example: `
{{program}} restore-prefix /config/ --at "10 minutes ago" --dry-run
{{program}} restore-prefix /config/ --at 1200
{{program}} restore-prefix /config/ --at 1200 --until 1201    # undo only the change of revision 1201
{{program}} restore-prefix /config/ --backup /mnt/backups --at "2 hours ago"`,
		Args:              cli.OneArg("prefix"),
		SuggestFor:        []string{"undo", "rollback"},
		ValidArgsFunction: a.CompleteKey(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[0] == "" && !flags.dryRun {
				if err := flags.allKeys.Require(`"" would restore every key of the store, and delete the newer ones`); err != nil {
					return err
				}
			}
			if err := flags.backup.choose(cmd, flags.at.Text); err != nil {
				return err
			}
			need := rights.Write(rights.Prefix(args[0]))
			if flags.dryRun {
				need, flags.wait.limit = rights.Read(rights.Prefix(args[0])), 0
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				prefix, err := flags.backup.admit(ctx, cmd, s, args[0])
				if err != nil {
					return err
				}
				saved, err := flags.backup.load(cmd, prefix)
				if err != nil {
					return err
				}
				result := &restored{Prefix: prefix, DryRun: flags.dryRun}
				err = flags.wait.around(ctx, cmd, s, prefix, func() (int64, error) {
					return restorePrefix(ctx, a, cmd, s, prefix, saved, flags, result)
				})
				result.Machines = withOutcomes(flags.wait.awaited)
				return err
			}, cli.Needs(append(flags.wait.needs(args[0]), need)...), cli.NoDeadline)
		},
	}
	flags.at.Register(cmd.Flags(), "at", "state to restore")
	flags.until.Register(cmd.Flags(), "until", "skip keys that were changed after this state")
	cmd.Flags().BoolVar(&flags.dryRun, "dry-run", false, "print what would change, and change nothing")
	flags.hider.registerForWrite(cmd, &flags.dryRun)
	flags.backup.register(a, cmd)
	flags.confirmation.Register(cmd)
	flags.allKeys.Register(a, cmd.Flags())
	registerSkipTTL(cmd.Flags(), &flags.skipTTL)
	flags.wait.register(cmd, 1)
	return cli.Narrated(cmd)
}

// tryRead returns the error of a read of all keys with a prefix.
func tryRead(ctx context.Context, s *cli.Session, prefix string) error {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	_, err := s.Client.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly(), clientv3.WithSerializable())
	return err
}

// checkReadable returns an error if the user may not read the whole prefix: the server omits such keys from the
// differences. The owner of the folder /app/ may call it /app, and only gets a note.
func checkReadable(ctx context.Context, cmd *cobra.Command, s *cli.Session, prefix string) error {
	err := tryRead(ctx, s, prefix)
	if !cli.IsDenial(err) {
		return nil // any other failure does not affect the result
	}
	if folder := FolderPrefix(prefix); tryRead(ctx, s, folder) == nil {
		cmd.PrintErrf("Outside the folder %q, any keys that this user may not read were left out.\n", folder)
		return nil
	}
	return &exit.Failure{Code: exit.Permission, Err: err, Hint: "The keys that this user may not read were left out."}
}

// differences adapts the differences of the HTTP API to the planner. seen, if not nil, receives each one.
func differences(get apiclient.Getter, prefix string, from, to int64, seen func(apiclient.Difference)) plan.Differences {
	side := func(name string, v *apiclient.Version) plan.Key {
		if v == nil {
			return plan.Key{}
		}
		lease, _ := strconv.ParseUint(v.Lease, 16, 64) // absent if there is none
		return plan.Key{Name: name, Value: v.Bytes(), Revision: v.Revision, Lease: int64(lease), Expires: v.Expires}
	}
	return func(yield func(plan.Difference, error) bool) {
		for d, err := range get.Diff(prefix, from, to) {
			if seen != nil {
				seen(d)
			}
			name := d.Name()
			if !yield(plan.Difference{Name: name, From: side(name, d.From), To: side(name, d.To)}, err) {
				return
			}
		}
	}
}

// explainCompacted returns the error for an --at before the last compaction.
func explainCompacted(ctx context.Context, a *cli.App, c *clientv3.Client, prefix string, at int64) error {
	ctx, cancel := context.WithTimeout(ctx, a.CommandTimeout)
	defer cancel()
	hint := fmt.Sprintf("Nothing was changed: a compaction has deleted revision %d.", at)
	if r := <-c.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(at)); r.CompactRevision > 0 {
		hint += fmt.Sprintf(" The oldest possible --at is %d.", r.CompactRevision)
	}
	hint += "\n" + cli.OlderStateHint
	return &exit.Failure{Code: exit.Error, Err: rpctypes.ErrCompacted, Hint: hint}
}

// restoration is a planned restore.
type restoration struct {
	*plan.Restored
	revision, until int64
	details         map[string]apiclient.Difference // times and users to show, by key
}

// planFromHistory plans a restore from the cluster's history. With shows, it keeps the details of each difference.
func planFromHistory(ctx context.Context, a *cli.App, s *cli.Session, prefix string, flags restoreFlags, shows bool) (r restoration, err error) {
	get := s.Getter(ctx)
	if r.revision, err = flags.at.Resolve(get); err != nil {
		return r, err
	}
	if r.until, err = flags.until.Resolve(get); err != nil {
		return r, err
	}
	if r.until > 0 && r.until < r.revision {
		return r, exit.BadArgsf("--until is revision %d, which is before revision %d of --at", r.until, r.revision)
	}
	var changedLater plan.Differences
	if r.until > 0 {
		changedLater = differences(get, prefix, r.until, 0, nil)
	}
	r.details = map[string]apiclient.Difference{}
	r.Restored, err = plan.Restore(prefix, differences(get, prefix, r.revision, r.until, func(d apiclient.Difference) {
		if shows {
			r.details[d.Name()] = d
		}
	}), changedLater, plan.TTLs(flags.skipTTL))
	if errors.Is(err, rpctypes.ErrCompacted) {
		err = explainCompacted(ctx, a, s.Client, prefix, r.revision)
	}
	return r, err
}

// restorePrefix restores the saved keys, or a state of the history if saved is nil. It fills in result, and returns the revision
// of its last write, if any.
func restorePrefix(
	ctx context.Context, a *cli.App, cmd *cobra.Command, s *cli.Session, prefix string, saved *cli.SavedFolder, flags restoreFlags,
	result *restored,
) (last int64, err error) {
	ask := !flags.dryRun && flags.confirmation.Asks(cmd)
	var planned restoration
	if saved == nil {
		planned, err = planFromHistory(ctx, a, s, prefix, flags, flags.dryRun || ask)
	} else {
		planned.revision = saved.Revision
		planned.Restored, err = planFromBackup(ctx, readFolder(a, cmd, s.Client, prefix, 0), saved.Keys, plan.TTLs(flags.skipTTL))
	}
	if err != nil {
		return 0, err
	}
	revision, until := planned.revision, planned.until
	unreadable := checkReadable(ctx, cmd, s, prefix)
	if unreadable != nil && len(planned.Changes) == 0 {
		return 0, unreadable
	}
	p := printer.New(cmd.OutOrStdout())
	defer p.Finish(&err)
	showWarnings(cmd, planned.Warnings)
	all, leased, later := planned.Changes, planned.Owned-planned.Expiring, planned.Later
	result.At, result.Changes, result.Kept = revision, len(all), planned.Owned+later
	cli.SetResult(cmd, result)
	for i, change := range all {
		if d, known := planned.details[change.Key]; flags.dryRun || (ask && i < shownMax) {
			if !known || !flags.hider.values(func() { diff(p, change.Key, d.To, d.From) }) {
				showChange(p, change, "", flags.hider)
			}
		}
	}
	defer showExpiring(p, planned.Expiring)
	if leased > 0 {
		defer func() { p.Linef("%s with a lease: not changed.", printer.Plural(leased, "key", "keys")) }()
	}
	if later > 0 {
		defer func() {
			p.Linef("%s later than revision %d: not restored.", printer.Plural(later, "key was changed", "keys were changed"), until)
		}()
	}
	if flags.dryRun {
		p.Linef("%s would change.", printer.Plural(len(all), "key", "keys"))
		return 0, unreadable
	}
	if len(all) == 0 {
		p.Linef("Restored 0 keys as of revision %d.", revision)
		p.Linef("Nothing was changed: the keys are as they were at revision %d.", revision)
		if saved == nil {
			hintDeleted(a, p, s.Getter(ctx), prefix, revision)
		}
		return 0, nil
	}
	if ask {
		if more := len(all) - shownMax; more > 0 {
			p.Linef("%s not shown: --dry-run shows all.", printer.Plural(more, "more difference is", "more differences are"))
		}
		if err := p.Flush(); err != nil {
			return 0, &exit.Failure{Code: exit.IO, Err: err}
		}
		if err := flags.confirmation.Ask(cmd, fmt.Sprintf("Restore %s with %q?", printer.Plural(len(all), "key that begins", "keys that begin"), prefix)); err != nil {
			return 0, err
		}
	}
	done, err := commit(ctx, a, cmd, s, all, true)
	result.Written, result.Deleted, result.Revision = done.written, done.deleted, done.last
	if err != nil && done.changes() == 0 {
		return 0, err
	}
	p.Linef("Restored %s as of revision %d.", printer.Plural(done.written, "key", "keys"), revision) // scripts expect this line
	if done.deleted > 0 {
		p.Linef("Deleted %s that did not exist at revision %d.", printer.Plural(done.deleted, "key", "keys"), revision)
	}
	if done.changes() > 0 {
		showUndo(a, p, prefix, done)
	}
	if err != nil {
		return 0, &exit.Failure{
			Code: exit.Error,
			Err:  fmt.Errorf("%d of %s were restored: %w", done.changes(), printer.Plural(len(all), "key", "keys"), err),
			Hint: resumeHint(err),
		}
	}
	if len(done.skipped) > 0 {
		return 0, &exit.Failure{
			Code: exit.Error,
			Err:  fmt.Errorf("%s changed at the same time, and were not restored: %q", printer.Plural(len(done.skipped), "key", "keys"), done.skipped),
			Hint: "Check them, and run the command again.",
		}
	}
	return done.last, unreadable
}

// showUndo prints how to undo changes, and no others.
func showUndo(a *cli.App, p *printer.Printer, prefix string, done committed) {
	p.Linef("To undo this: %s restore-prefix %s --at %d --until %d", a.Called, prefixArguments(prefix), done.first-1, done.last)
}

// hintDeleted prints how to get the keys back that were deleted last, if they were written after a revision.
func hintDeleted(a *cli.App, p *printer.Printer, get apiclient.Getter, prefix string, after int64) {
	deleted, _, err := get.Deleted(prefix, 1000)
	if err != nil || len(deleted) == 0 {
		return
	}
	last := deleted[0].Revision
	together := 0
	for _, one := range deleted {
		if one.Revision == last && one.Type == "deleted" {
			together++
		}
	}
	if together > 0 && last > after {
		p.Linef("%s written later and deleted at revision %d. To get them back: %s restore-prefix %s --at %d",
			printer.Plural(together, "key was", "keys were"), last, a.Called, prefixArguments(prefix), last-1)
	}
}

// prefixArguments returns the arguments of restore-prefix that select a prefix, quoted for a shell.
func prefixArguments(prefix string) string {
	if prefix == "" {
		return `"" --all-keys`
	}
	return shell.Word(prefix)
}
