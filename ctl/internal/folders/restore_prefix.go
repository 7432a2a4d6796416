package folders

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net/url"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/ctl/internal/history"
	"github.com/kvorum/kvorum/ctl/internal/printer"
	"github.com/kvorum/kvorum/ctl/internal/tty"
)

type restoreFlags struct {
	at, until   history.RevisionFlag
	dryRun, yes bool
}

func RestorePrefixCommand(a *app.App) *cobra.Command {
	var flags restoreFlags
	cmd := &cobra.Command{
		Use:     "restore-prefix <prefix>",
		Short:   "Bring the keys with a prefix back to how they were",
		GroupID: cli.GroupKV,
		Long: `Bring all keys with a prefix back to how they were at a revision or time, while the cluster
runs: changed and deleted keys get their values back, and keys that did not exist are
deleted. On a terminal, the command shows what would change, and asks. With --until, only
changes up to that state are undone: keys that were changed later stay as they are.

A prefix is no folder: /config also means /config-old/, and /config/ does not.

Keys with a lease stay as they are, since running programs own them. So do keys that
change meanwhile. All keys are restored at one revision, unless they exceed the limits of a
transaction.`,
		Example: `
{{program}} restore-prefix /config/ --at "10 minutes ago" --dry-run
{{program}} restore-prefix /config/ --at 1200
{{program}} restore-prefix /config/ --at 1200 --until 1201    # undo only the change of revision 1201`,
		Args: app.OneArg("prefix"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if flags.at.Text == "" {
				return exit.BadArgsf("--at is missing: a revision, or a time such as %s", history.MomentHelp)
			}
			return a.CallAPI(cmd, func(ctx context.Context, c *clientv3.Client, get app.APIGetter) error {
				return restorePrefix(ctx, a, cmd, c, get, args[0], flags)
			})
		},
	}
	flags.at.Register(cmd.Flags(), "at", "state to restore")
	flags.until.Register(cmd.Flags(), "until", "leave keys that were changed after this state")
	cmd.Flags().BoolVar(&flags.dryRun, "dry-run", false, "print what would change, and change nothing")
	cmd.Flags().BoolVarP(&flags.yes, "yes", "y", false, "do not ask")
	return cmd
}

// undo returns the change that brings a key back.
func (d *difference) undo() change {
	c := change{op: clientv3.OpDelete(d.key())}
	if d.To != nil {
		c.revision = d.To.Revision
	}
	if d.From != nil {
		c.op = clientv3.OpPut(d.key(), string(d.From.Bytes()))
	}
	return c
}

func restorePrefix(ctx context.Context, a *app.App, cmd *cobra.Command, c *clientv3.Client, get app.APIGetter, prefix string, flags restoreFlags) (err error) {
	revision, err := flags.at.Resolve(get)
	if err != nil {
		return err
	}
	until, err := flags.until.Resolve(get)
	if err != nil {
		return err
	}
	if until > 0 && until < revision {
		return exit.BadArgsf("--until is revision %d, which is before revision %d of --at", until, revision)
	}
	changedLater := map[string]bool{}
	if until > 0 {
		if _, err := differences(get, prefix, until, 0, func(d difference) error {
			changedLater[d.key()] = true
			return nil
		}); err != nil {
			return err
		}
	}
	p := &printer.Printer{Writer: bufio.NewWriter(cmd.OutOrStdout())}
	defer p.Finish(&err)
	ask := !flags.dryRun && !flags.yes && tty.TerminalInput(cmd) != nil
	var all []change
	leased, later := 0, 0
	if _, err := differences(get, prefix, revision, until, func(d difference) error {
		switch {
		case d.From.Leased() || d.To.Leased():
			leased++
		case d.From != nil && d.To != nil && bytes.Equal(d.From.Bytes(), d.To.Bytes()):
		case changedLater[d.key()]:
			later++
		default:
			all = append(all, d.undo())
			if flags.dryRun || ask && len(all) <= shownMax {
				diff(p, d.key(), d.To, d.From)
			}
		}
		return nil
	}); err != nil {
		return err
	}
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
		return nil
	}
	if len(all) == 0 {
		p.Linef("Restored 0 keys as of revision %d.", revision)
		p.Linef("Nothing was changed: the keys are as they were at revision %d.", revision)
		hintDeleted(a, p, get, prefix, revision)
		return nil
	}
	if ask {
		if more := len(all) - shownMax; more > 0 {
			p.Linef("%s not shown: --dry-run shows all.", printer.Plural(more, "more difference is", "more differences are"))
		}
		if err := p.Flush(); err != nil {
			return &exit.Failure{Code: exit.IO, Err: err}
		}
		if err := agree(cmd, fmt.Sprintf("Restore %s with %q?", printer.Plural(len(all), "key that begins", "keys that begin"), prefix)); err != nil {
			return err
		}
	}
	done, err := commit(ctx, a, cmd, c, all, true)
	if err != nil && done.changes() == 0 {
		return err
	}
	p.Linef("Restored %s as of revision %d.", printer.Plural(done.written, "key", "keys"), revision) // scripts expect this line
	if done.deleted > 0 {
		p.Linef("Deleted %s that did not exist at revision %d.", printer.Plural(done.deleted, "key", "keys"), revision)
	}
	if done.changes() > 0 {
		showUndo(a, p, prefix, done)
	}
	if err != nil {
		return &exit.Failure{
			Code: exit.Error,
			Err:  fmt.Errorf("%d of %s were restored: %w", done.changes(), printer.Plural(len(all), "key", "keys"), err),
			Hint: "Run the command again: it continues with the others.",
		}
	}
	if len(done.skipped) > 0 {
		return &exit.Failure{
			Code: exit.Error,
			Err:  fmt.Errorf("%s changed at the same time, and were not restored: %q", printer.Plural(len(done.skipped), "key", "keys"), done.skipped),
			Hint: "Look at them, and run the command again.",
		}
	}
	return nil
}

// showUndo prints how to undo changes, and no others.
func showUndo(a *app.App, p *printer.Printer, prefix string, done committed) {
	p.Linef("To undo this: %s restore-prefix %s --at %d --until %d", a.Called, printer.ShellWord(prefix), done.first-1, done.last)
}

// hintDeleted prints how to get the keys back that were deleted last, if they were written after a revision.
func hintDeleted(a *app.App, p *printer.Printer, get app.APIGetter, prefix string, after int64) {
	var found struct{ Changes []history.ChangedKey }
	if _, err := get("deleted", url.Values{"prefix": {prefix}, "limit": {"1000"}}, &found); err != nil || len(found.Changes) == 0 {
		return
	}
	last := found.Changes[0].Revision
	together := 0
	for _, one := range found.Changes {
		if one.Revision == last && one.Type == "deleted" {
			together++
		}
	}
	if together > 0 && last > after {
		p.Linef("%s written later and deleted at revision %d. To get them back: %s restore-prefix %s --at %d",
			printer.Plural(together, "key was", "keys were"), last, a.Called, printer.ShellWord(prefix), last-1)
	}
}
