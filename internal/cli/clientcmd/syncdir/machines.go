package syncdir

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/folders"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
)

// releaseColumn is the position of a column that appears only if releases are in use.
const releaseColumn = 5

// MachinesCommand returns the command machines.
func MachinesCommand(a *cli.App) *cobra.Command {
	return a.Listing(&cobra.Command{
		Use:   "machines [folder]",
		Short: "List the hosts that run sync, with the revision that each has applied",
		Long: `List the machines that run "sync --report", or those that follow keys of one folder.
The revision is the last one that the machine has written and reloaded. The status is one of:

  current   it has all changes of its keys
  behind    its keys have changed since
  failed    a template, the check, the reload or the health check has failed
  silent    its heartbeats have stopped; it is removed after five minutes
  drained   "apply --wait" ignores it
  unknown   you lack the permission to read its keys

A long list is followed by the number of machines with each status, on standard error.
A warning names the machines whose name several processes use. With -w json, these have "shared".
To drain a machine, run "drain kvorum-sync/ID" with the ID that -w json shows.`,
		Example: `
{{program}} machines
{{program}} machines /config/ -w json`,
		Args: cli.AtMost(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			prefix, subject := folders.FolderPrefix(cmp.Or(args...)), rights.SomeReports()
			if prefix != "" {
				subject = rights.Reports(prefix)
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				all, err := s.Machines().List(ctx, prefix)
				if len(all.Machines) == 0 && len(args) > 0 && !strings.Contains(args[0], "/") {
					cmd.PrintErrf("%q is taken for a folder. To find a machine, omit the argument.\n", args[0])
				}
				if err != nil {
					return err
				}
				if len(all.Machines) == 0 {
					fmt.Fprintln(cmd.ErrOrStderr(), "No machine reports. Run sync with --report.")
				}
				folders.WarnOfSharedNames(cmd, folders.SharedNames(all.Machines))
				header := []string{"machine", "target", "keys", "revision", "status", "error"}
				hasReleases := slices.ContainsFunc(all.Machines, func(m machines.Machine) bool { return m.Release != 0 })
				if hasReleases {
					header = slices.Insert(header, releaseColumn, "release")
				}
				var rows [][]string
				for _, m := range all.Machines {
					row := []string{
						printer.Cell(m.Machine), printer.Cell(m.Target), printer.Cell(strings.Join(m.Prefixes, ",")),
						folders.NumberCell(m.Revision), string(m.Status), printer.Cell(m.Explanation),
					}
					if hasReleases {
						row = slices.Insert(row, releaseColumn, folders.NumberCell(m.Release))
					}
					rows = append(rows, row)
				}
				defer fmt.Fprint(cmd.ErrOrStderr(), folders.SummaryOf(all.Machines)) // last, where a terminal still shows it
				return a.Print(cmd, printer.Tabular(all, header, rows))
			}, cli.NoDeadline, cli.Needs(rights.Read(subject)))
		},
	}, hasMachines)
}

// hasMachines reports whether a machine follows the folder with a name.
func hasMachines(ctx context.Context, s *cli.Session, name string) (bool, error) {
	all, err := s.Machines().List(ctx, folders.FolderPrefix(name))
	return len(all.Machines) > 0, err
}
