package queues

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
)

// pageFlags select a part of the waiting or delayed jobs, of which there may be millions.
type pageFlags struct {
	after int64
	limit int
}

func (f *pageFlags) addTo(cmd *cobra.Command) {
	cmd.Flags().Int64Var(&f.after, "after", 0, "list only the jobs with a higher number")
	cmd.Flags().IntVar(&f.limit, "limit", queue.PageMax, "maximum number of jobs")
}

// list returns an action that prints the selected jobs.
func (f *pageFlags) list(read pageReader, showsDue bool) action {
	return func(ctx context.Context, r request) (printer.Output, error) {
		switch {
		case f.limit < 1:
			return printer.Output{}, exit.BadArgsf("--limit must be a positive number")
		case f.after < 0 || f.after >= queueplan.IDEnd:
			return printer.Output{}, exit.BadArgsf("--after must be the number of a job")
		}
		all := queue.Page{Jobs: []queue.Job{}, Next: f.after}
		for more := true; more; more = all.Next != 0 && len(all.Jobs) < f.limit {
			page, err := read(ctx, r.Store, r.name, all.Next)
			if err != nil {
				return printer.Output{}, err
			}
			all.Jobs, all.Next = append(all.Jobs, page.Jobs...), page.Next
		}
		if len(all.Jobs) > f.limit {
			all.Jobs, all.Next = all.Jobs[:f.limit], all.Jobs[f.limit-1].ID
		}
		if all.Next != 0 {
			fmt.Fprintf(r.cmd.ErrOrStderr(), "There are more jobs. To list them, use --after %d.\n", all.Next)
		}
		return pendingTable(all, showsDue), nil
	}
}

func pendingTable(all queue.Page, showsDue bool) printer.Output {
	columns := []string{"job", "age", "bytes", "attempts"}
	if showsDue {
		columns = append(columns, "due")
	}
	var rows [][]string
	for _, j := range all.Jobs {
		row := []string{itoa(j.ID), printer.Age(j.Enqueued), strconv.Itoa(j.Size), fmt.Sprintf("%d/%d", j.Attempts, j.AttemptsMax)}
		if showsDue && j.Due.IsZero() {
			row = append(row, printer.Cell(""))
		} else if showsDue {
			row = append(row, j.Due.Local().Format(time.RFC3339))
		}
		rows = append(rows, append(row, printer.Cell(j.Error)))
	}
	return printer.Tabular(all, append(columns, "error"), rows)
}
