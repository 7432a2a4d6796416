package queues

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/connectivity"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/feature/queue/worker"
)

// EnqueueCommand returns the command enqueue.
func EnqueueCommand(a *cli.App) *cobra.Command {
	var (
		delay            time.Duration
		attempts, length int
		id               string
		lines            bool
	)
	cmd := &cobra.Command{
		Use:   "enqueue <queue> [job]",
		Short: "Add a job to a queue",
		Long: `Add a job to the end of a queue, and print its number. A job is any bytes, up to
256 KiB. Without one on the command line, it is read from standard input.

With --lines, each line of standard input that is not empty is a job, without
its line ending. Many jobs share a request, and they keep their order. After a
failure, the earlier jobs stay in the queue. With --id, a second run skips the
lines that have the same number and text as in the first.`,
		Example: `
{{program}} enqueue mail ann@example.com
{{program}} enqueue thumbnails --delay 5m < request.json
{{program}} enqueue invoices --id order-1042 1042    # a retry adds no duplicate
{{program}} enqueue mail --lines < addresses.txt`,
		Args: cli.Between(1, 2, "a queue and optionally a job"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := queue.CheckName(args[0]); err != nil {
				return err
			}
			query := url.Values{
				"delay": {delay.String()}, "attempts": {strconv.Itoa(attempts)}, "max_length": {strconv.Itoa(length)},
			}
			if lines && len(args) > 1 {
				return exit.BadArgsf("--lines reads the jobs from standard input, so give only the queue")
			}
			if cmd.Flags().Changed("id") {
				query.Set("id", id)
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				if f := s.Unreachable(ctx); f != nil && !awaitConnection(ctx, s) {
					return f
				}
				if len(args) == 1 {
					if err := s.CheckPipedPassword(ctx); err != nil {
						return err
					}
				}
				job, invalid := queue.ParsePut(query)
				if lines && invalid != nil {
					return exit.BadArgsf("%v", invalid)
				} else if lines {
					return (&lineProducer{app: a, cmd: cmd, session: s, queue: args[0], template: job}).run(ctx)
				}
				body, err := readJob(ctx, cmd, args[1:]) // after a password, which may come first on standard input
				if err != nil {
					return err
				}
				if invalid != nil {
					return exit.BadArgsf("%s", kvstore.StatusOf(invalid).Message())
				}
				job.Body = body
				added, err := worker.Enqueue(ctx, s.Conn, args[0], job, s.Timeout)
				if failover.Transient(err) && !failover.Misdirected(err) {
					hint := "The job may have been added. With --id, it is safe to retry the command."
					if id == "" {
						hint += "\nThis attempt had no --id, however, so any retry may add the job a second time."
					}
					return &exit.Failure{Code: exit.Error, Err: err, Hint: hint}
				}
				if err != nil {
					return err
				}
				return a.Print(cmd, printAdded(added))
			}, cli.NoDeadline, cli.ExitByStatus, cli.Needs(rights.Write(rights.Queue(args[0]))))
		},
	}
	cmd.Flags().DurationVar(&delay, "delay", 0, "time before the job can be taken")
	cmd.Flags().IntVar(&attempts, "attempts", queue.AttemptsDefault, "attempts after which the job is dead")
	cmd.Flags().IntVar(&length, "max-length", queue.LengthMax, "fail if the queue already has this many jobs")
	cmd.Flags().StringVar(&id, "id", "", "deduplication ID: for 10 minutes, further jobs with it are not added")
	cmd.Flags().BoolVar(&lines, "lines", false, "add each line of standard input as a job")
	return cmd
}

// awaitConnection gives a server the timeout of the command to appear, as a put does. No job is sent meanwhile, so a failure is certain.
func awaitConnection(ctx context.Context, s *cli.Session) bool {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	conn := s.ActiveConnection()
	for state := conn.GetState(); state != connectivity.Ready; state = conn.GetState() {
		if !conn.WaitForStateChange(ctx, state) {
			return false
		}
	}
	return true
}

func printAdded(added queue.Added) printer.Output {
	return printer.Output{JSON: added, Simple: func(p *printer.Printer) { p.Linef("%d", added.ID) }}
}

func readJob(ctx context.Context, cmd *cobra.Command, args []string) ([]byte, error) {
	if len(args) > 0 {
		return []byte(args[0]), nil
	}
	var body []byte
	read := make(chan error, 1)
	go func() { // a read cannot be interrupted, so this goroutine may end with the process
		var err error
		body, err = io.ReadAll(io.LimitReader(cmd.InOrStdin(), queue.JobBytesMax+1))
		read <- err
	}()
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case err := <-read:
		switch {
		case err != nil:
			return nil, fmt.Errorf("read the job: %w", err)
		case len(body) == 0: // most likely the output of a command that has failed
			return nil, &exit.Failure{
				Code: exit.BadArgs, Err: errors.New("standard input is empty"),
				Hint: `To add an empty job: {{program}} enqueue QUEUE ""`,
			}
		case len(body) > queue.JobBytesMax:
			return nil, exit.BadArgsf("a job must not be larger than %d bytes: store the data elsewhere, and enqueue its address",
				queue.JobBytesMax)
		}
		return body, nil
	}
}
