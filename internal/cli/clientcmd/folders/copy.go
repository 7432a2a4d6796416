package folders

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// copyFlags are the flags of cp and mv.
type copyFlags struct {
	force, dryRun bool
	skipTTL       bool // only mv
	dest          string
	to            cli.Globals
}

func (f *copyFlags) register(fs *pflag.FlagSet) {
	fs.BoolVar(&f.force, "force", false, "replace keys that exist with different values")
	fs.BoolVar(&f.dryRun, "dry-run", false, "print the keys, and change nothing")
	fs.StringVar(&f.dest, "dest", "", "address of the other cluster, if the destination is not in the same one")
	f.to.RegisterDestination(fs)
}

// CopyCommand returns the command cp.
func CopyCommand(a *cli.App) *cobra.Command {
	var flags copyFlags
	cmd := cli.Narrated(&cobra.Command{
		Use:        "cp <key|folder/> <key|folder/>",
		Short:      "Copy a key, or a folder of keys",
		SuggestFor: []string{"copy"},
		Long: `Copy a key or, if the names end with a slash, all keys of a folder. The copies appear at one
revision, unless they exceed the limits of a transaction. Keys that exist with different values are
not replaced without --force. Leases are not copied, so the copies do not expire.`,
		Example: `
{{program}} cp /config/colour /config/colour-old
{{program}} cp /config/ /config-old/
{{program}} cp /config/ /config/ --dest 10.0.0.9:2379      # to another cluster`,
		Args: cli.Between(2, 2, "a key or folder, and its new name"),
		RunE: func(cmd *cobra.Command, args []string) error { return copyKeys(a, cmd, args[0], args[1], flags, false) },
	})
	flags.register(cmd.Flags())
	return cmd
}

// MoveCommand returns the command mv.
func MoveCommand(a *cli.App) *cobra.Command {
	var flags copyFlags
	cmd := cli.Narrated(&cobra.Command{
		Use:        "mv <key|folder/> <key|folder/>",
		Short:      "Rename a key, or a folder of keys",
		SuggestFor: []string{"move", "rename"},
		Long: `Rename a key or, if the names end with a slash, all keys of a folder: at one revision, unless they
exceed the limits of a transaction. Then all are copied before the first one is deleted. Keys keep
their leases within a cluster, but lose a TTL of the v2 API. Keys that exist with different values are
not replaced without --force.`,
		Example: `
{{program}} mv /config/color /config/colour
{{program}} mv /staging/ /production/ --dry-run`,
		Args: cli.Between(2, 2, "a key or folder, and its new name"),
		RunE: func(cmd *cobra.Command, args []string) error { return copyKeys(a, cmd, args[0], args[1], flags, true) },
	})
	flags.register(cmd.Flags())
	registerSkipTTL(cmd.Flags(), &flags.skipTTL)
	return cmd
}

// copyKeys copies a key or a folder, and with move deletes the original.
func copyKeys(a *cli.App, cmd *cobra.Command, from, to string, flags copyFlags, move bool) error {
	isFolder := strings.HasSuffix(from, "/")
	if isFolder != strings.HasSuffix(to, "/") {
		return exit.BadArgsf("%s takes two keys, or two folders whose names end with a slash", cmd.Name())
	}
	apart := func() error { // within one cluster, source and destination must not overlap
		if err := plan.CheckApart(from, to, isFolder); err != nil {
			return exit.BadArgsf("%w", err)
		}
		return nil
	}
	if flags.dest == "" {
		if err := apart(); err != nil {
			return err
		}
	}
	sourceNeed, destinationNeed := flags.needs(from, to, move)
	needs := []rights.Need{sourceNeed}
	if flags.dest == "" {
		needs = append(needs, destinationNeed)
	}
	return a.Connect(cmd, func(ctx context.Context, source *cli.Session) error {
		if flags.dest == "" {
			return copyBetween(ctx, a, cmd, source, source, from, to, flags, move)
		}
		cfg, err := a.Destination(cmd, flags.to, flags.dest)
		if err != nil {
			return err
		}
		return a.Connect(cmd, func(ctx context.Context, destination *cli.Session) error {
			if move { // if both are the same cluster, deleting the original could delete the copy
				same, err := sameCluster(ctx, a, source.Client, destination.Client)
				if err != nil {
					return err
				}
				if same {
					if err := apart(); err != nil {
						return err
					}
					destination = source
				}
			}
			return copyBetween(ctx, a, cmd, source, destination, from, to, flags, move)
		}, cli.To(cfg), cli.NoDeadline, cli.Needs(destinationNeed))
	}, cli.NoDeadline, cli.Needs(needs...))
}

// needs returns the permissions for the originals and for the copies.
func (f copyFlags) needs(from, to string, move bool) (source, destination rights.Need) {
	keys := rights.Key
	if strings.HasSuffix(from, "/") {
		keys = rights.Prefix
	}
	switch {
	case f.dryRun:
		return rights.Read(keys(from)), rights.Read(keys(to))
	case move:
		return rights.Write(keys(from)), rights.Write(keys(to))
	}
	return rights.Read(keys(from)), rights.Write(keys(to))
}

// sameCluster reports whether two clients are connected to one cluster. Equal IDs do not prove it, since those of two
// clusters that were started with the same settings are equal. A new lease does: only one cluster has it.
func sameCluster(ctx context.Context, a *cli.App, one, other *clientv3.Client) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, a.CommandTimeout)
	defer cancel()
	mine, err := one.MemberList(ctx, clientv3.WithSerializable())
	if err != nil {
		return false, err
	}
	theirs, err := other.MemberList(ctx, clientv3.WithSerializable())
	if err != nil || mine.Header.ClusterId != theirs.Header.ClusterId {
		return false, err
	}
	lease, err := one.Grant(ctx, 60)
	if err != nil {
		return false, err
	}
	defer func() { _, _ = one.Revoke(ctx, lease.ID) }() // if this fails, it expires
	r, err := other.TimeToLive(ctx, lease.ID)
	if errors.Is(err, rpctypes.ErrLeaseNotFound) {
		return false, nil
	}
	return err == nil && r.TTL > 0, err
}

// copyBetween is copyKeys for two sessions, which may be the same.
func copyBetween(
	ctx context.Context, a *cli.App, cmd *cobra.Command, source, destination *cli.Session,
	from, to string, flags copyFlags, move bool,
) (err error) {
	mode, verb := plan.Duplicate, "Copied"
	if move {
		mode, verb = plan.Move, "Moved"
		if source != destination {
			mode = plan.MoveAway
		}
	}
	var planned *plan.Copied
	err = view.Reread(func() (err error) {
		stored := readNamed(a, cmd, destination.Client, to)
		stored.silent = true
		originals := readNamed(a, cmd, source.Client, from)
		planned, err = plan.Copy(originals.folder(ctx), stored.folder(ctx), mode, plan.TTLs(flags.skipTTL))
		return err
	})
	if err != nil {
		return err
	}
	keys := planned.Writes
	if keys+planned.Owned == 0 {
		showWarnings(cmd, planned.Warnings)
		return nothingToCopy(ctx, cmd, source.Client, from, to)
	}

	p := printer.New(cmd.OutOrStdout())
	defer p.Finish(&err)
	if flags.dryRun {
		for _, c := range planned.Changes[:keys] {
			p.Linef("%s -> %s", folder.PrintableLine(from+c.Key[len(to):]), folder.PrintableLine(c.Key))
		}
	}
	showExpiring(p, planned.Expiring)
	if keys == 0 {
		return &exit.Failure{Code: exit.Error, Err: errors.New("nothing was moved: a key would lose its TTL")}
	}
	if err := checkReplaced(planned); err != nil && !flags.force {
		return err
	}
	showWarnings(cmd, planned.Warnings)
	changes, deletions := planned.Changes, []plan.Change(nil)
	if mode == plan.MoveAway {
		changes, deletions = changes[:keys], changes[keys:]
	}
	summary := cli.Object{"from": from, "to": to, "dry_run": flags.dryRun, "keys": keys}
	cli.SetResult(cmd, summary)
	if flags.dryRun {
		if !fits(ctx, a, destination.Client, changes) {
			warnf(cmd, "%s", severalSteps)
		}
		return cmp.Or(checkSize(ctx, a, destination.Client, changes), checkQuotas(destination.Getter(ctx), changes))
	}
	result, err := commit(ctx, a, cmd, destination, changes, false)
	summary["keys"], summary["revision"] = result.written, result.last
	if err != nil {
		progress := fmt.Sprintf("%d of %s were copied", result.written, printer.Plural(keys, "key", "keys"))
		if move {
			progress += fmt.Sprintf(", and %s deleted", printer.Plural(result.deleted, "original", "originals"))
		}
		return unfinished(result, progress, err)
	}
	if removed, err := commit(ctx, a, cmd, source, deletions, false); err != nil {
		return &exit.Failure{
			Code: exit.Error,
			Err:  errors.Join(fmt.Errorf("all keys were copied, and %d of %d deleted", removed.changes(), len(deletions)), err),
			Hint: "Check the copies, then delete the remaining keys manually.",
		}
	}
	result.report(p, fmt.Sprintf("%s %s", verb, printer.Plural(keys, "key", "keys")))
	return nil
}

func nothingToCopy(ctx context.Context, cmd *cobra.Command, source *clientv3.Client, from, to string) error {
	f := &exit.Failure{Code: exit.NotFound, Err: fmt.Errorf("no such key: %q", from)}
	if strings.HasSuffix(from, "/") {
		f.Err = fmt.Errorf("there are no keys below %q", from)
	} else if r, err := source.Get(ctx, from+"/", clientv3.WithPrefix(), clientv3.WithCountOnly()); err == nil && r.Count > 0 {
		f.Hint = fmt.Sprintf("It is a folder: {{program}} %s %s %s", cmd.Name(), shell.Quote(from+"/"), shell.Quote(to+"/"))
	}
	return f
}

// checkReplaced returns an error if a plan replaces keys that need --force.
func checkReplaced(planned *plan.Copied) error {
	keys := planned.Conflicts(plan.Differs)
	if len(keys) == 0 {
		return nil
	}
	return &exit.Failure{
		Code: exit.Error,
		Err: fmt.Errorf("%s with another value, such as %s",
			printer.Plural(len(keys), "key exists", "keys exist"), folder.PrintableLine(keys[0])),
		Hint: "To replace them, add --force.",
	}
}
