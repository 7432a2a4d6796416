// Package queues implements the commands enqueue, work and queues.
//
// The first two use the HTTP API, where a server combines the requests of all its workers. The last reads and
// changes the keys itself.
package queues

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/internal/client/coord"
	"github.com/kvorum/kvorum/internal/client/queue"
)

// Commands returns the commands of this package.
func Commands(env cli.Env) []*cobra.Command {
	commands := []*cobra.Command{enqueueCommand(env), workCommand(env), queuesCommand(env)}
	for _, cmd := range commands {
		cmd.GroupID = "locks"
	}
	return commands
}

// action is a subcommand of queues. id is that of a job, or queue.All.
type action func(ctx context.Context, s coord.Store, name string, id int64) (cli.Result, error)

func queuesCommand(env cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "queues",
		Short: "List the queues, and inspect or repair one",
		Long:  `List the queues with the number of jobs in each state, and the age of the oldest waiting job.`,
		Example: `
{{program}} queues
{{program}} queues dead mail      # jobs whose last attempt has failed
{{program}} queues retry mail     # retry all of them`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return env.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				ctx, cancel := context.WithTimeout(ctx, s.Timeout)
				defer cancel()
				all, err := queue.List(ctx, s.Store, queue.ListMax)
				if err != nil {
					return exit.NeedsPermission(err, "read", queue.Prefix)
				}
				if !all.Complete {
					fmt.Fprintf(cmd.ErrOrStderr(), "Warning: only the first %d queues are listed.\n", queue.ListMax)
				}
				if all.Warning != "" {
					fmt.Fprintf(cmd.ErrOrStderr(), "Warning: %s.\n", all.Warning)
				}
				return env.Print(cmd, queueTable(all, all.Queues...))
			})
		},
	}
	add := func(use, short, example string, args cobra.PositionalArgs, do action) {
		cmd.AddCommand(&cobra.Command{
			Use: use, Short: short, Example: "{{program}} queues " + example, Args: args,
			RunE: func(cmd *cobra.Command, args []string) error { return run(env, cmd, args, do) },
		})
	}
	one, two := cobra.ExactArgs(1), cobra.ExactArgs(2)
	add("show <queue>", "Show the statistics of one queue", "show mail", one, show)
	add("claims <queue>", "List the jobs that workers have taken", "claims mail", one, listJobs(queue.Claimed))
	add("dead <queue>", "List the jobs whose last attempt has failed", "dead mail", one, listJobs(queue.Dead))
	add("cat <queue> <job>", "Print the payload of a job", "cat mail 17", two, cat)
	add("retry <queue> [job|all]", "Retry a dead job, or all of them", "retry mail 17", cobra.RangeArgs(1, 2),
		change("Retrying", queue.Retry))
	add("discard <queue> <job|all>", "Delete a dead job, or all of them", "discard mail all", two,
		change("Discarded", queue.Discard))
	add("delete <queue>", "Delete a queue with all its jobs", "delete mail", one, change("Deleted",
		func(ctx context.Context, s coord.Store, name string, _ int64) (int64, error) {
			return queue.Delete(ctx, s, name)
		}))
	return cmd
}

func run(env cli.Env, cmd *cobra.Command, args []string, do action) error {
	id, err := int64(queue.All), queue.CheckName(args[0])
	if err == nil && len(args) == 2 && args[1] != "all" {
		id, err = queue.ParseID(args[1])
	}
	if err != nil {
		return err
	}
	return env.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		ctx, cancel := context.WithTimeout(ctx, s.Timeout)
		defer cancel()
		result, err := do(ctx, s.Store, args[0], id)
		if err != nil {
			return exit.NeedsPermission(err, "readwrite", queue.Prefix+args[0]+"/")
		}
		return env.Print(cmd, result)
	})
}

func itoa(n int64) string { return strconv.FormatInt(n, 10) }

func queueTable(json any, queues ...queue.Info) cli.Result {
	r := cli.Result{JSON: json, Header: []string{"queue", "waiting", "oldest", "claimed", "delayed", "dead", "total"}}
	for _, q := range queues {
		var oldest time.Time
		if q.Oldest != nil {
			oldest = *q.Oldest
		}
		r.Rows = append(r.Rows,
			[]string{q.Name, itoa(q.Waiting), cli.Age(oldest), itoa(q.Claimed), itoa(q.Delayed), itoa(q.Dead), itoa(q.Total)})
	}
	return r
}

func show(ctx context.Context, s coord.Store, name string, _ int64) (cli.Result, error) {
	info, err := queue.Get(ctx, s, name)
	return queueTable(info, info), err
}

func listJobs(read func(context.Context, coord.Store, string, int64) (queue.Page, error)) action {
	return func(ctx context.Context, s coord.Store, name string, _ int64) (cli.Result, error) {
		all := queue.Page{Jobs: []queue.Job{}}
		for more := true; more; more = all.Next != 0 {
			page, err := read(ctx, s, name, all.Next)
			if err != nil {
				return cli.Result{}, err
			}
			all.Jobs, all.Next = append(all.Jobs, page.Jobs...), page.Next
		}
		r := cli.Result{JSON: all, Header: []string{"job", "age", "bytes", "attempts", "taken", "worker", "error"}}
		for _, j := range all.Jobs {
			r.Rows = append(r.Rows, []string{
				itoa(j.ID), cli.Age(j.Enqueued), strconv.Itoa(j.Size), fmt.Sprintf("%d/%d", j.Attempts, j.AttemptsMax),
				cli.Age(j.Taken), cli.Cell(j.Worker), cli.Cell(j.Error),
			})
		}
		return r, nil
	}
}

func cat(ctx context.Context, s coord.Store, name string, id int64) (cli.Result, error) {
	body, err := queue.Body(ctx, s, name, id)
	return cli.Result{JSON: map[string][]byte{"body": body}, Text: func(w io.Writer) { _, _ = w.Write(body) }}, err
}

func change(verb string, do func(context.Context, coord.Store, string, int64) (int64, error)) action {
	return func(ctx context.Context, s coord.Store, name string, id int64) (cli.Result, error) {
		n, err := do(ctx, s, name, id)
		noun := "jobs"
		if n == 1 {
			noun = "job"
		}
		text := func(w io.Writer) { fmt.Fprintf(w, "%s %d %s.\n", verb, n, noun) }
		return cli.Result{JSON: queue.Count{Jobs: n}, Text: text}, err
	}
}
