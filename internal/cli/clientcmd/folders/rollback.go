package folders

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

type rollbackFlags struct {
	message      string
	dryRun, full bool
	hider        hider
	wait         waitFlag
	confirmation cli.Confirmation
}

func rollbackSubcommand(a *cli.App) *cobra.Command {
	var flags rollbackFlags
	cmd := &cobra.Command{
		Use:   "rollback <folder> [release]",
		Short: "Restore an earlier release, by default the one before the current one",
		Long: `Give a folder the content of an earlier release, and record that as a new release. Keys that were
added since are deleted, except those with a lease or TTL. Edits that were made outside a release are first
saved as a release of their own. In a subfolder that has releases of its own, only the writes of
this folder's releases are undone. On a terminal, the command asks before it writes.

The number is required after such edits, and if the current release is itself a rollback.`,
		Example: `
{{program}} release rollback /config/ --wait
{{program}} release rollback /config/ 12 --message "The new pool is too small"`,
		Args: cli.Between(1, 2, "a folder, and the number of a release"),
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := parseReleaseArgs(args)
			if err != nil {
				return err
			}
			need := rights.Write
			if flags.dryRun {
				need, flags.wait.limit = rights.Read, 0
			}
			needs := append(flags.wait.needs(r.prefix), need(rights.Prefix(r.prefix)), need(rights.Releases(r.prefix)))
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				out := newResult(r.prefix, flags.dryRun)
				err := flags.wait.around(ctx, cmd, s, r.prefix, func() (int64, error) {
					return rollBack(ctx, a, cmd, s, r, flags, out)
				})
				return out.conclude(ctx, cmd, flags.hider, flags.wait.awaited, err)
			}, cli.NoDeadline, cli.Needs(needs...))
		},
	}
	fs := cmd.Flags()
	fs.StringVarP(&flags.message, "message", "m", "", "message of the new release")
	fs.BoolVar(&flags.dryRun, "dry-run", false, "show the difference, and change nothing")
	registerFull(fs, &flags.full)
	flags.hider.registerForWrite(cmd, &flags.dryRun)
	flags.confirmation.Register(cmd)
	flags.wait.register(cmd, 1)
	return cli.Narrated(cmd)
}

func rollBack(
	ctx context.Context, a *cli.App, cmd *cobra.Command, s *cli.Session, r releaseArgs, flags rollbackFlags, out *result,
) (revision int64, err error) {
	proposal, err := releasesOf(s, r.prefix).PlanRollback(ctx, r.numbers[0])
	if err != nil {
		return 0, err
	}
	proposal.Message = cmp.Or(flags.message, proposal.Message)
	p := printer.New(cmd.OutOrStdout())
	defer p.Finish(&err)
	showChanges(p, &plan.Plan{Changes: proposal.Changes}, r.prefix, flags.full, flags.hider)
	out.planned(cmd, p, proposal.Changes, proposal.LeftOut)
	what := describeChanges(proposal.Changes) + " " + below(r.prefix)
	if flags.dryRun {
		p.Linef("Restoring release %d would %s.", proposal.Restores, what)
		return 0, nil
	}
	if err := p.Flush(); err != nil {
		return 0, &exit.Failure{Code: exit.IO, Err: err}
	}
	if err := flags.confirmation.Ask(cmd, fmt.Sprintf("Restore release %d, and %s?", proposal.Restores, what)); err != nil {
		return 0, err
	}
	return publish(ctx, a, cmd, s, p, proposal, flags.hider, out)
}

func abortCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "abort <folder>",
		Short:   "Stop the running rollout, and return its machines to the current release",
		Example: "\n{{program}} release abort /config/",
		Args:    cli.OneArg("folder"),
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := parseReleaseArgs(args)
			if err != nil {
				return err
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				number, err := releasesOf(s, r.prefix).Abort(ctx, author(ctx, s), 0)
				if err != nil {
					return err
				}
				return a.Print(cmd, printer.Output{
					JSON:   map[string]int64{"aborted": number},
					Simple: func(p *printer.Printer) { p.Linef("Aborted the rollout of release %d.", number) },
				})
			}, cli.NoDeadline, cli.Needs(rights.Write(rights.Releases(r.prefix))))
		},
	}
}
