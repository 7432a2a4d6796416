package folders

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
)

func approveCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "approve <folder> [release]",
		Short: "Let the running rollout pass the manual stage in which it waits",
		Long: `Approve the stage that waits for a person, as the first of "apply --stages 1:manual,100%" does.
The rollout continues once its machines have confirmed that they are still healthy. With a number,
the command fails if another release is being rolled out.`,
		Example:    "\n{{program}} release approve /config/",
		SuggestFor: []string{"promote", "continue"},
		Args:       cli.Between(1, 2, "a folder, and the number of a release"),
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := parseReleaseArgs(args)
			if err != nil {
				return err
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				approved, err := releasesOf(s, r.prefix).Approve(ctx, author(ctx, s), publisher.Approved{Release: r.numbers[0]})
				if err != nil {
					return err
				}
				return a.Print(cmd, printer.Output{
					JSON: approved,
					Simple: func(p *printer.Printer) {
						p.Linef("Approved stage %d of release %d.", approved.Stage, approved.Release)
					},
				})
			}, cli.NoDeadline, cli.Needs(rights.Write(rights.Prefix(r.prefix)), rights.Write(rights.Releases(r.prefix))))
		},
	}
}
