package queues

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/child"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/tenure"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/feature/queue/worker"
)

// runner is one run of the command work.
type runner struct {
	queue       string
	command     []string
	ttl         int64
	timeout     time.Duration
	concurrency int
	drain       bool
	finishWait  cli.Wait

	cmd   *cobra.Command
	guard *child.Guard
	tee   *child.Tee // of the standard error
}

// WorkCommand returns the command work.
func WorkCommand(a *cli.App) *cobra.Command {
	var w runner
	cmd := &cobra.Command{
		Use:   "work <queue> -- <command...>",
		Short: "Run a command for each job of a queue",
		Long: `Take jobs from a queue, oldest first, and run a command for each, with the job on
its standard input. Exit code 0 acknowledges the job. After any other, the job is
retried with exponential backoff, and is dead after its last attempt. The end of the
command's standard error is stored as the reason, which anyone who may read the queue
can see.

A job is delivered at least once: if a worker dies, another one gets the job after
--ttl. KVORUM_QUEUE, KVORUM_JOB and KVORUM_JOB_ATTEMPT identify it for the command.
The command and the processes that it has started are stopped before the claim can
expire.

Signals are forwarded to the running commands. After SIGINT or SIGTERM, work takes no
more jobs, and exits when they have ended. --finish-wait delays SIGTERM, so that they
can finish. A job that is interrupted in this way does not use up an attempt. Without
--finish-wait, it is available again even if its command exits with 0.`,
		Example: `
{{program}} work mail -- ./send.sh
{{program}} work thumbnails --concurrency 8 --timeout 1m -- python3 resize.py
{{program}} work mail --drain -- cat     # until no job is waiting`,
		Args: cli.Between(2, math.MaxInt, "a queue and a command"),
		RunE: func(cmd *cobra.Command, args []string) error {
			w.cmd, w.queue, w.command = cmd, args[0], args[1:]
			if err := w.check(); err != nil {
				return err
			}
			options := []cli.Option{cli.NoDeadline, cli.ExitByStatus, cli.Needs(rights.Write(rights.Queue(w.queue)))}
			if !w.drain {
				options = append(options, cli.Lazy) // it may start during an outage
			}
			return a.Connect(cmd, w.run, options...)
		},
	}
	cli.SecondsVar(cmd.Flags(), &w.ttl, "ttl", txn.Seconds(queue.TTLDefault),
		"seconds after which the job of a lost worker is delivered again")
	cmd.Flags().DurationVar(&w.timeout, "timeout", 0,
		"stop a command after this time, which fails the attempt (default: never)")
	cmd.Flags().IntVar(&w.concurrency, "concurrency", 1, "number of jobs to run at the same time")
	cmd.Flags().BoolVar(&w.drain, "drain", false, "exit when no job is waiting")
	cmd.Flags().Var(&w.finishWait, "finish-wait",
		"after SIGTERM, let running jobs continue for this long, or forever, before they get the signal")
	return cmd
}

func (w *runner) check() error {
	switch {
	case w.ttl < 1 || w.ttl > txn.Seconds(queue.TTLMax):
		return exit.BadArgsf("--ttl must be a number of seconds from 1 to %d", txn.Seconds(queue.TTLMax))
	case w.timeout < 0:
		return exit.BadArgsf("--timeout must not be negative")
	case w.concurrency < 1 || w.concurrency > worker.ConcurrencyMax:
		return exit.BadArgsf("--concurrency must be a number from 1 to %d", worker.ConcurrencyMax)
	}
	if err := queue.CheckName(w.queue); err != nil {
		return err
	}
	_, err := exec.LookPath(w.command[0]) // or else a typo would use up attempts
	return err
}

func (w *runner) run(ctx context.Context, s *cli.Session) (err error) {
	logf := func(format string, args ...any) { cli.Logf(w.cmd, format, args...) }
	if f := s.Unreachable(ctx); f != nil && w.drain {
		return f
	} else if f != nil {
		logf("%v, retrying. %s", f.Err, strings.ReplaceAll(f.Hint, "\n", " "))
	}
	if w.guard, err = child.NewGuard(); err != nil {
		return err
	}
	defer w.guard.Close()
	w.tee = child.NewTee(w.guard, w.cmd.ErrOrStderr(), w.cmd.ErrOrStderr(), logf) // a buffer would drop output if its reader fell behind
	defer w.tee.Close()
	jobs := worker.Worker{
		Conn: s.Conn, Queue: w.queue, TTL: time.Duration(w.ttl) * time.Second, Concurrency: w.concurrency, Drain: w.drain,
		Program: w.command[0], CLI: w.cmd.Root().Name(), Execute: w.execute, Logf: logf,
	}
	err = jobs.Run(ctx)
	if worker.IsDenial(err) {
		f := s.Explain(ctx, err)
		f.Code = exit.Permission // also if a load balancer has responded
		return f
	}
	return err
}

func (w *runner) execute(ctx context.Context, j *worker.Job, claim *tenure.Tenure) worker.Result {
	signals, stop := child.Signals()
	defer stop()
	if r, ok := worker.Unstarted(ctx, claim); ok {
		return r
	}
	stderr, finish, err := w.tee.Open(ctx)
	if err != nil {
		return worker.Result{Failure: err, Fatal: &exit.Failure{Code: exit.Error, Err: err}}
	}
	r := w.supervise(ctx, j, claim, signals, stderr)
	r.Output = finish(r.Failure)
	return r
}

// supervise runs the command for a job.
func (w *runner) supervise(ctx context.Context, j *worker.Job, claim *tenure.Tenure, signals <-chan os.Signal, stderr io.Writer) worker.Result {
	p, err := w.guard.Start(child.Command{
		Args:  w.command,
		Env:   []string{"KVORUM_QUEUE=" + w.queue, "KVORUM_JOB=" + itoa(j.ID), "KVORUM_JOB_ATTEMPT=" + itoa(j.Attempt)},
		Stdin: bytes.NewReader(j.Body), Stdout: w.cmd.OutOrStdout(), Stderr: stderr,
	})
	if err != nil {
		return worker.Result{Failure: err, Fatal: &exit.Failure{Code: exit.Error, Err: err}}
	}
	defer p.Close()
	if w.timeout > 0 {
		defer time.AfterFunc(w.timeout, func() { claim.End(errTimeout) }).Stop()
	}
	o := p.Supervise(child.Policy{
		Tenure: claim, Signals: signals, FinishWait: time.Duration(w.finishWait),
		Stuck: func(err error) { cli.Logf(w.cmd, "job %d: %v; waiting for the command to exit", j.ID, err) },
	})
	r := worker.Result{Failure: o.Err}
	switch {
	case o.Lost == errTimeout:
		r.Failure = fmt.Errorf("timed out after %v", w.timeout)
	case o.Lost != nil && o.Remaining != nil:
		r.Failure = fmt.Errorf("the claim was lost, because %w", o.Lost)
	case o.Lost != nil:
		r.Failure = fmt.Errorf("stopped: the claim was lost, because %w", o.Lost)
	case o.Err != nil && child.ReaderExited(w.cmd.OutOrStdout()):
		// Every further job would fail too. Discarding the output instead would lose the results of "work -- cat | ...".
		r.Interrupted, r.Fatal = true, &exit.Failure{Code: exit.Error, Err: errOutputClosed}
	case o.Err != nil:
		// A service manager may have signaled the command directly.
		stoppedByShutdown := ctx.Err() != nil && (o.Signaled() || w.finishWait == 0)
		r.Interrupted = o.Interrupted || stoppedByShutdown
	case w.finishWait == 0 && (o.Interrupted || hasTerminated(signals)):
		r.Failure, r.Interrupted = errSignaled, true
	}
	switch {
	case o.Remaining == nil, errors.Is(r.Failure, o.Remaining):
	case r.Failure == nil:
		cli.Logf(w.cmd, "job %d: %v", j.ID, o.Remaining)
	default:
		r.Failure = fmt.Errorf("%w, and %w", r.Failure, o.Remaining)
	}
	return r
}

// hasTerminated reports whether SIGINT or SIGTERM is pending. A service manager may have sent it to the command too.
func hasTerminated(signals <-chan os.Signal) bool {
	select {
	case s := <-signals:
		return child.Terminates(s)
	default:
		return false
	}
}

var (
	errSignaled = errors.New("the command has exited with 0 after a signal, so it may not have finished; the job is available again " +
		"(--finish-wait lets jobs finish)")
	errTimeout      = errors.New("timeout")
	errOutputClosed = errors.New("a job has failed after the reader of the output exited; it is left for another worker")
)
