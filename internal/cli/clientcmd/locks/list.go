package locks

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/feature/lock"
)

// ListCommand returns the command locks.
func ListCommand(a *cli.App) *cobra.Command {
	return a.Listing(&cobra.Command{
		Use:   "locks [name]",
		Short: "List the locks and elections with their holders",
		Long: `List the locks, semaphores and elections that are in use. With a name, list the
holders of that lock, and the first clients that wait for it.

To take a lock from its holder, revoke the lease that is shown as ID.`,
		Example: `
{{program}} locks
{{program}} locks backup -w json`,
		Args: cli.AtMost(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return list(a, cmd)
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				l, err := lock.Get(ctx, s.Store, args[0])
				if err != nil {
					return err
				}
				return a.Print(cmd, details(l))
			}, cli.Paged, cli.Needs(rights.Read(rights.Lock(args[0]))))
		},
	}, inUse)
}

func inUse(ctx context.Context, s *cli.Session, name string) (bool, error) {
	l, err := lock.Get(ctx, s.Store, name)
	return len(l.Holders) > 0 || l.Waiting > 0, err
}

// list prints the locks that the user may read.
func list(a *cli.App, cmd *cobra.Command) error {
	return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		all, err := lock.List(ctx, s.Store)
		if err != nil {
			return err
		}
		if all.Denied { // a server can search for the user
			var visible lock.Listing
			if _, err := s.Request(ctx, apiclient.Request{Path: "locks"}, &visible); err == nil {
				all = visible
			}
		}
		if !all.Complete {
			fmt.Fprintln(cmd.ErrOrStderr(),
				"Warning: locks may be missing: there are too many leases, or this user may not read all of them. "+
					"Give a name to see one lock.")
		}
		return a.Print(cmd, overview(all))
	}, cli.Paged)
}

func overview(all lock.Listing) printer.Output {
	var rows [][]string
	for _, l := range all.Locks {
		for _, e := range l.Holders {
			rows = append(rows, append([]string{printer.Cell(l.Name), strconv.FormatInt(l.Waiting, 10)}, cells(e)...))
		}
	}
	return printer.Tabular(all, []string{"lock", "waiting", "id", "token", "age", "holder"}, rows)
}

func details(l lock.Lock) printer.Output {
	var rows [][]string
	for _, e := range l.Holders {
		state := "holds"
		if e.Foreign {
			state = "blocks"
		}
		rows = append(rows, append([]string{state}, cells(e)...))
	}
	for _, e := range l.Waiters {
		rows = append(rows, append([]string{"waits"}, cells(e)...))
	}
	if more := l.Waiting - int64(len(l.Waiters)); more > 0 {
		rows = append(rows, []string{"waits", "-", "-", "-", fmt.Sprintf("%d more", more)})
	}
	return printer.Tabular(l, []string{"state", "id", "token", "age", "client"}, rows)
}

func cells(e lock.Entry) []string {
	token := "-"
	if e.Token != 0 {
		token = strconv.FormatInt(e.Token, 10)
	}
	return []string{printer.Cell(e.ID), token, printer.Age(e.Since), printer.Cell(e.String())}
}
