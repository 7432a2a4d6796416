// Package queues implements the commands enqueue, work and queues.
//
// The first two use the gRPC service of queues, where a server combines the requests of all its workers. The last reads and
// changes the keys itself.
package queues

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/queue"
)

// action is a subcommand of queues.
type action func(context.Context, request) (printer.Output, error)

// request is what an action works on.
type request struct {
	cmd *cobra.Command
	*cli.Session
	name string
	id   int64 // of a job, or queue.All
}

// bar returns a progress bar for some of the queue's jobs. count returns their number.
func (r request) bar(ctx context.Context, title string, count func(queue.Info) int64) tty.Bar {
	if r.id != queue.All || cli.TerminalOf(r.cmd) == io.Discard {
		return tty.Bar{}
	}
	info, _ := queue.Get(ctx, r.Store, r.name) // the action will meet the same error
	if count(info) <= queue.PageMax {
		return tty.Bar{}
	}
	return tty.NewBar(r.cmd, title, count(info), "jobs")
}

func countDead(q queue.Info) int64    { return q.Dead }
func countAll(q queue.Info) int64     { return q.Waiting + q.Claimed + q.Delayed + q.Dead }
func countClaimed(q queue.Info) int64 { return q.Claimed }

// Command returns the command queues.
func Command(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "queues",
		Short: "List the queues, and inspect or repair one",
		Long:  `List the queues with the number of jobs in each state, and the age of the oldest waiting job.`,
		Example: `
{{program}} queues
{{program}} queues dead mail      # jobs whose last attempt has failed
{{program}} queues retry mail     # retry all of them`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return cli.UnknownCommand(cmd, args)
			}
			return list(a, cmd)
		},
	}
	add := func(use, short, example string, args cobra.PositionalArgs, need func(rights.Subject) rights.Need, do action) *cobra.Command {
		sub := &cobra.Command{
			Use: use, Short: short, Example: "{{program}} queues " + example, Args: args,
			RunE: func(cmd *cobra.Command, args []string) error { return run(a, cmd, args, need, do) },
		}
		cmd.AddCommand(sub)
		return sub
	}
	one, two := cli.OneArg("queue"), cli.Between(2, 2, "a queue and a job")
	add("show <queue>", "Show the statistics of one queue", "show mail", one, rights.Read, show)
	var pages pageFlags
	pages.addTo(add("waiting <queue>", "List the jobs that wait for a worker", "waiting mail", one, rights.Read, pages.list(queue.Waiting, false)))
	pages.addTo(add("delayed <queue>", "List the jobs whose delay has not ended", "delayed mail", one, rights.Read, pages.list(queue.Delayed, true)))
	add("claims <queue>", "List the jobs that workers have taken", "claims mail", one, rights.Read, listJobs(queue.Claimed, countClaimed))
	add("dead <queue>", "List the jobs whose last attempt has failed", "dead mail", one, rights.Read, listJobs(queue.Dead, countDead))
	add("cat <queue> <job>", "Print the payload of a job", "cat mail 17", two, rights.Read, cat)
	cancellation := add("cancel <queue> <job>", "Delete a waiting or delayed job", "cancel mail 17", two, rights.Write, cancel)
	a.Confirm(cancellation, cli.About("Cancel a job of the queue %q (%s)?"))
	add("retry <queue> [job|all]", "Retry a dead job, or all of them", "retry mail 17",
		cli.Between(1, 2, "a queue and optionally a job"), rights.Write, repair("Retrying", "retried", queue.Retry))
	discard := add("discard <queue> <job|all>", "Delete a dead job, or all of them", "discard mail all", two,
		rights.Write, repair("Discarded", "discarded", queue.Discard))
	a.Confirm(discard, cli.About("Discard dead jobs of the queue %q (%s)?"))
	deletion := add("delete <queue>", "Delete a queue with all its jobs", "delete mail", one, rights.Write, deleteQueue)
	a.Confirm(deletion, cli.About("Delete the queue %q with all its jobs?"))
	return a.Listing(cmd, nil)
}

// list prints the queues that the user may read.
func list(a *cli.App, cmd *cobra.Command) error {
	need := rights.List(rights.Prefix(queue.Prefix))
	return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		all, err := queue.List(ctx, s.Store, queue.ListMax)
		if cli.IsDenial(err) && s.ListVisible(ctx, cmd, "queues", &all) {
			err = nil
		}
		if err != nil {
			return err
		}
		if !all.Complete {
			fmt.Fprintf(cmd.ErrOrStderr(), "Warning: only the first %d queues are listed.\n", queue.ListMax)
		}
		if all.Warning != "" {
			fmt.Fprintf(cmd.ErrOrStderr(), "Warning: %s.\n", all.Warning)
		}
		return a.Print(cmd, queueTable(all, all.Queues...))
	}, cli.Paged, cli.Needs(need))
}

func run(a *cli.App, cmd *cobra.Command, args []string, need func(rights.Subject) rights.Need, do action) error {
	id, err := int64(queue.All), queue.CheckName(args[0])
	if err == nil && len(args) == 2 && args[1] != "all" {
		id, err = queue.ParseID(args[1])
	}
	if err != nil {
		return err
	}
	return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		result, err := do(ctx, request{cmd, s, args[0], id})
		if err != nil {
			return err
		}
		return a.Print(cmd, result)
	}, cli.Paged, cli.Needs(need(rights.Queue(args[0]))))
}

func itoa(n int64) string { return strconv.FormatInt(n, 10) }

func queueTable(json any, queues ...queue.Info) printer.Output {
	var rows [][]string
	for _, q := range queues {
		var oldest time.Time
		if q.Oldest != nil {
			oldest = *q.Oldest
		}
		rows = append(rows,
			[]string{q.Name, itoa(q.Waiting), printer.Age(oldest), itoa(q.Claimed), itoa(q.Delayed), itoa(q.Dead), itoa(q.Total)})
	}
	return printer.Tabular(json, []string{"queue", "waiting", "oldest", "claimed", "delayed", "dead", "total"}, rows)
}

func show(ctx context.Context, r request) (printer.Output, error) {
	info, err := queue.Get(ctx, r.Store, r.name)
	return queueTable(info, info), err
}

// A pageReader returns the jobs in one state with an ID above after.
type pageReader func(ctx context.Context, s kvstore.Store, name string, after int64) (queue.Page, error)

func listJobs(read pageReader, count func(queue.Info) int64) action {
	return func(ctx context.Context, r request) (printer.Output, error) {
		bar := r.bar(ctx, "Reading", count)
		defer bar.Finish()
		all := queue.Page{Jobs: []queue.Job{}}
		for more := true; more; more = all.Next != 0 {
			page, err := read(ctx, r.Store, r.name, all.Next)
			if err != nil {
				return printer.Output{}, err
			}
			all.Jobs, all.Next = append(all.Jobs, page.Jobs...), page.Next
			bar.Set(int64(len(all.Jobs)))
		}
		var rows [][]string
		for _, j := range all.Jobs {
			rows = append(rows, []string{
				itoa(j.ID), printer.Age(j.Enqueued), strconv.Itoa(j.Size), fmt.Sprintf("%d/%d", j.Attempts, j.AttemptsMax),
				printer.Age(j.Taken), printer.Cell(j.Worker), printer.Cell(j.Error),
			})
		}
		return printer.Tabular(all, []string{"job", "age", "bytes", "attempts", "taken", "worker", "error"}, rows), nil
	}
}

func cat(ctx context.Context, r request) (printer.Output, error) {
	body, err := queue.Body(ctx, r.Store, r.name, r.id)
	return printer.Output{JSON: map[string][]byte{"body": body}, Simple: func(p *printer.Printer) { _, _ = p.Write(body) }}, err
}

func cancel(ctx context.Context, r request) (printer.Output, error) {
	if r.id == queue.All {
		return printer.Output{}, exit.BadArgsf("cancel takes the number of one job; to delete all jobs, use \"queues delete\"")
	}
	return counted("Canceled", 1), queue.Cancel(ctx, r.Store, r.name, r.id)
}

// repair returns an action that changes dead jobs. verb begins its result, and participle describes the jobs after a failure.
func repair(verb, participle string, do queue.Repair) action {
	return func(ctx context.Context, r request) (printer.Output, error) {
		bar := r.bar(ctx, "Dead jobs", countDead)
		n, err := do(ctx, r.Store, r.name, r.id, bar.Set)
		bar.Finish()
		return counted(verb, n), r.explainPartial(ctx, err, participle, n)
	}
}

// explainPartial adds to an error that the command has changed n jobs before it.
func (r request) explainPartial(ctx context.Context, err error, participle string, n int64) error {
	if err == nil || n == 0 {
		return err
	}
	f := r.Explain(ctx, err) // the failed request may have changed another page
	done := fmt.Sprintf("The command has %s at least %s. Run it again for the rest.", participle, printer.Plural(int(n), "job", "jobs"))
	f.Hint = strings.TrimSpace(done + "\n" + f.Hint)
	return f
}

func deleteQueue(ctx context.Context, r request) (printer.Output, error) {
	bar := r.bar(ctx, "Deleting", countAll)
	n, err := queue.Delete(ctx, r.Store, r.name, bar.Set)
	bar.Finish()
	return counted("Deleted", n), r.explainPartial(ctx, err, "deleted", n)
}

func counted(verb string, n int64) printer.Output {
	simple := func(p *printer.Printer) { p.Linef("%s %s.", verb, printer.Plural(int(n), "job", "jobs")) }
	return printer.Output{JSON: queue.Count{Jobs: n}, Simple: simple}
}
