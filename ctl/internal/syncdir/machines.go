package syncdir

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/ctl/internal/folders"
	"github.com/kvorum/kvorum/internal/client/machines"
)

// MachinesCommand returns the command machines.
func MachinesCommand(a *app.App) *cobra.Command {
	env := app.Env{App: a}
	return &cobra.Command{
		Use:     "machines [folder]",
		Short:   "List which revision of its configuration each machine runs",
		GroupID: cli.GroupFolders,
		Long: `List the machines that run "sync --report", or those that follow keys of one folder.
The revision is the last one that the machine has written and reloaded. The status is one of:

  current   it has all changes of its keys
  behind    its keys have changed since
  failed    a template, the check or the reload has failed
  silent    its heartbeats have stopped; it is removed after five minutes
  drained   "apply --wait" ignores it
  unknown   you lack the permission to read its keys`,
		Example: `
{{program}} machines
{{program}} machines /config/ -w json`,
		Args: app.AtMost(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return env.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				all, err := machines.List(ctx, s.Store, folders.FolderPrefix(cmp.Or(args...)), s.Timeout)
				if err != nil {
					return err
				}
				if len(all.Machines) == 0 {
					fmt.Fprintln(cmd.ErrOrStderr(), "No machine reports. Run sync with --report.")
				}
				r := cli.Result{JSON: all, Header: []string{"machine", "target", "keys", "revision", "status", "error"}}
				for _, m := range all.Machines {
					revision := "-"
					if m.Revision != 0 {
						revision = strconv.FormatInt(m.Revision, 10)
					}
					r.Rows = append(r.Rows, []string{
						cli.Cell(m.Machine), cli.Cell(m.Target), cli.Cell(strings.Join(m.Prefixes, ",")),
						revision, string(m.Status), cli.Cell(m.Error),
					})
				}
				return env.Print(cmd, r)
			})
		},
	}
}
