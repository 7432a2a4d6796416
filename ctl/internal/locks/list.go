package locks

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/internal/client/lock"
)

// Commands returns the command locks.
func Commands(env cli.Env) []*cobra.Command {
	return []*cobra.Command{{
		Use:     "locks [name]",
		Short:   "List the locks and elections with their holders",
		GroupID: "locks",
		Long: `List the locks, semaphores and elections that are in use. With a name, list the
holders of that lock, and the first clients that wait for it.

To take a lock from its holder, revoke the lease that is shown as ID.`,
		Example: `
{{program}} locks
{{program}} locks backup -w json`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return env.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				ctx, cancel := context.WithTimeout(ctx, s.Timeout)
				defer cancel()
				if len(args) == 1 {
					l, err := lock.Get(ctx, s.Store, args[0])
					if err != nil {
						return exit.NeedsPermission(err, "read", args[0]+"/")
					}
					return env.Print(cmd, details(l))
				}
				all, err := lock.List(ctx, s.Store)
				if err != nil {
					return err
				}
				if !all.Complete {
					fmt.Fprintln(cmd.ErrOrStderr(),
						"Warning: locks may be missing: there are too many leases, or this user may not read all of them. "+
							"Give a name to see one lock.")
				}
				return env.Print(cmd, overview(all))
			})
		},
	}}
}

func overview(all lock.Listing) cli.Result {
	r := cli.Result{JSON: all, Header: []string{"lock", "waiting", "id", "token", "age", "holder"}}
	for _, l := range all.Locks {
		for _, e := range l.Holders {
			r.Rows = append(r.Rows, append([]string{cli.Cell(l.Name), strconv.FormatInt(l.Waiting, 10)}, cells(e)...))
		}
	}
	return r
}

func details(l lock.Lock) cli.Result {
	r := cli.Result{JSON: l, Header: []string{"state", "id", "token", "age", "client"}}
	for _, e := range l.Holders {
		state := "holds"
		if e.Foreign {
			state = "blocks"
		}
		r.Rows = append(r.Rows, append([]string{state}, cells(e)...))
	}
	for _, e := range l.Waiters {
		r.Rows = append(r.Rows, append([]string{"waits"}, cells(e)...))
	}
	if more := l.Waiting - int64(len(l.Waiters)); more > 0 {
		r.Rows = append(r.Rows, []string{"waits", "-", "-", "-", fmt.Sprintf("%d more", more)})
	}
	return r
}

func cells(e lock.Entry) []string {
	token := "-"
	if e.Token != 0 {
		token = strconv.FormatInt(e.Token, 10)
	}
	return []string{cli.Cell(e.ID), token, cli.Age(e.Since), cli.Cell(e.String())}
}
