package queues

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/ctl/internal/child"
	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/client/apiclient"
	"github.com/kvorum/kvorum/internal/client/failover"
	"github.com/kvorum/kvorum/internal/client/kv"
	"github.com/kvorum/kvorum/internal/client/queue"
	"github.com/kvorum/kvorum/internal/client/tenure"
)

const (
	// pollTime is how long a take waits. A server that hangs is noticed only after it.
	pollTime = 10 * time.Second

	concurrencyMax = 1000
)

// worker is one run of the command work.
type worker struct {
	queue       string
	command     []string
	ttl         int64
	timeout     time.Duration
	concurrency int
	drain       bool
	finishWait  cli.Wait

	cmd     *cobra.Command
	session *cli.Session
	guard   *child.Guard
	name    string
	failing atomic.Bool // an outage was logged and has not ended
}

// WorkCommand returns the command work.
func WorkCommand(a *cli.App) *cobra.Command {
	var w worker
	cmd := &cobra.Command{
		Use:   "work <queue> -- <command...>",
		Short: "Run a command for each job of a queue",
		Long: `Take jobs from a queue, oldest first, and run a command for each, with the job on
its standard input. Exit code 0 acknowledges the job. After any other, the job is
retried with exponential backoff, and is dead after its last attempt.

A job is delivered at least once: if a worker dies, another one gets the job after
--ttl. KVORUM_QUEUE, KVORUM_JOB and KVORUM_JOB_ATTEMPT identify it for the command.
The command and the processes that it has started are stopped before the claim can
expire.

Signals are forwarded to the running commands. After SIGINT or SIGTERM, work takes no
more jobs, and exits when they have ended. --finish-wait delays SIGTERM, so that they
can finish. A job that is interrupted in this way does not use up an attempt.`,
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
			// A worker may start during an outage.
			return a.Connect(cmd, w.run, cli.Lazy, cli.NoDeadline, cli.ExitByStatus, cli.Needs(rights.Write(rights.Queue(w.queue))))
		},
	}
	cmd.Flags().Int64Var(&w.ttl, "ttl", kv.Seconds(queue.TTLDefault),
		"seconds after which the job of a lost worker is delivered again")
	cmd.Flags().DurationVar(&w.timeout, "timeout", 0,
		"stop a command after this time, which fails the attempt (default: never)")
	cmd.Flags().IntVar(&w.concurrency, "concurrency", 1, "number of jobs to run at the same time")
	cmd.Flags().BoolVar(&w.drain, "drain", false, "exit when no job is waiting")
	cmd.Flags().Var(&w.finishWait, "finish-wait",
		"after SIGTERM, let running jobs continue for this long, or forever, before they get the signal")
	return cmd
}

func (w *worker) check() error {
	switch {
	case w.ttl < 1 || w.ttl > kv.Seconds(queue.TTLMax):
		return exit.BadArgsf("--ttl must be a number of seconds from 1 to %d", kv.Seconds(queue.TTLMax))
	case w.timeout < 0:
		return exit.BadArgsf("--timeout must not be negative")
	case w.concurrency < 1 || w.concurrency > concurrencyMax:
		return exit.BadArgsf("--concurrency must be a number from 1 to %d", concurrencyMax)
	}
	if err := queue.CheckName(w.queue); err != nil {
		return err
	}
	_, err := exec.LookPath(w.command[0]) // or else a typo would use up attempts
	return err
}

func (w *worker) run(ctx context.Context, s *cli.Session) (err error) {
	if w.guard, err = child.NewGuard(); err != nil {
		return err
	}
	defer w.guard.Close()
	host, _ := os.Hostname()
	w.session, w.name = s, fmt.Sprintf("%s on %s (PID %d)", filepath.Base(w.command[0]), host, os.Getpid())
	loops, ctx := errgroup.WithContext(ctx)
	for range w.concurrency {
		loops.Go(func() error { return w.loop(ctx) })
	}
	return loops.Wait()
}

// job is a job that was taken.
type job struct {
	id, attempt, receipt string
	body                 []byte
	claimed              time.Time // the TTL began no earlier
}

func (w *worker) loop(ctx context.Context) error {
	var retry failover.Backoff
	for ctx.Err() == nil {
		j, err := w.take(ctx)
		switch {
		case j != nil:
			w.recovered()
			if err := w.process(ctx, j); err != nil {
				return err
			}
		case ctx.Err() != nil:
		case failover.Transient(err) && !w.drain:
			if !w.failing.Swap(true) {
				cli.Logf(w.cmd, "cannot take jobs, retrying: %v", err)
			}
			retry.Wait(ctx)
		case statusOf(err) == http.StatusUnauthorized, statusOf(err) == http.StatusForbidden:
			f := w.session.Explain(ctx, err)
			f.Code = exit.Permission // also if a load balancer has responded
			return f
		case err != nil, w.drain:
			return err
		default:
			w.recovered()
		}
	}
	return nil
}

func (w *worker) recovered() {
	if w.failing.Swap(false) {
		cli.Logf(w.cmd, "the queue is available again")
	}
}

// take returns nil if no job is waiting.
func (w *worker) take(ctx context.Context) (*job, error) {
	wait := pollTime
	if w.drain {
		wait = 0
	}
	r, err := w.session.API.Do(ctx, apiclient.Request{
		Method: http.MethodPost, Path: "queues/" + w.queue + "/take", Timeout: wait + w.session.Timeout,
		Query:      url.Values{"ttl": {itoa(w.ttl)}, "wait": {wait.String()}, "worker": {w.name}},
		Idempotent: !w.drain, // the loop would take again anyway; a claim whose response is lost expires
	})
	if err != nil || r.Status == http.StatusNoContent {
		return nil, err
	}
	waited, _ := strconv.ParseInt(r.Header.Get(queue.HeaderWaited), 10, 64)
	return &job{
		id: r.Header.Get(queue.HeaderJob), attempt: r.Header.Get(queue.HeaderAttempt),
		receipt: r.Header.Get(queue.HeaderReceipt), body: r.Body,
		claimed: r.Sent.Add(time.Duration(waited) * time.Millisecond),
	}, nil
}

// onClaim sends a request that concerns the claim of a job.
func (w *worker) onClaim(
	ctx context.Context, j *job, method, suffix string, query url.Values,
) (apiclient.Response, error) {
	r, err := w.session.API.Do(ctx, apiclient.Request{
		Method: method, Path: "queues/" + w.queue + "/claims/" + j.receipt + suffix, Query: query,
		Idempotent: true, Timeout: min(w.session.Timeout, time.Duration(w.ttl)*time.Second/3),
	})
	if statusOf(err) == http.StatusGone {
		err = tenure.ErrGone
	}
	return r, err
}

// process runs the command for a job, and reports the result. It returns an error only if the worker cannot go on.
func (w *worker) process(ctx context.Context, j *job) error {
	ttl := time.Duration(w.ttl) * time.Second
	claim := tenure.Keep(ttl, j.claimed, func(ctx context.Context) error {
		_, err := w.onClaim(ctx, j, http.MethodPut, "", nil)
		return err
	}, nil)
	result := w.execute(ctx, j, claim)
	claim.Close()

	method, suffix, query := http.MethodDelete, "", url.Values{}
	if result.failure != nil {
		cli.Logf(w.cmd, "job %s, attempt %s: %v", j.id, j.attempt, result.failure)
		method, suffix = http.MethodPost, "/release"
		query.Set("error", result.failure.Error())
		if ctx.Err() != nil {
			query.Set("delay", "0") // the job is probably not at fault
		}
		if result.interrupted {
			query.Set("interrupted", "true")
		}
	}
	// After the TTL, the claim has usually expired, which has the same effect as a release.
	reporting, cancel := context.WithTimeout(context.WithoutCancel(ctx), ttl)
	defer cancel()
	r, err := w.report(reporting, j, method, suffix, query)
	if statusOf(err) == http.StatusBadRequest && result.interrupted {
		cli.Logf(w.cmd, "job %s uses up an attempt, because the server has an earlier version", j.id)
		query.Del("interrupted")
		r, err = w.report(reporting, j, method, suffix, query)
	}
	var released queue.Released
	switch {
	case err != nil && result.failure == nil:
		cli.Logf(w.cmd, "job %s is done, but may be delivered again: its acknowledgement was not confirmed: %v", j.id, err)
	case json.Unmarshal(r.Body, &released) == nil && released.Dead:
		cli.Logf(w.cmd, "job %s is dead; to retry it: %s queues retry %s %s", j.id, w.cmd.Root().Name(), w.queue, j.id)
	}
	return result.fatal
}

// report repeats a request that ends a claim until the server responds, or until ctx ends.
func (w *worker) report(ctx context.Context, j *job, method, suffix string, query url.Values) (apiclient.Response, error) {
	var retry failover.Backoff
	for {
		r, err := w.onClaim(ctx, j, method, suffix, query)
		if errors.Is(err, tenure.ErrGone) || !failover.Transient(err) || !retry.Wait(ctx) {
			return r, err
		}
	}
}

// result is the end of an attempt.
type result struct {
	failure     error // nil if the job is done
	interrupted bool  // the attempt has failed because the worker is stopping
	fatal       error // the worker cannot go on
}

func (w *worker) execute(ctx context.Context, j *job, claim *tenure.Tenure) result {
	signals, stop := child.Signals()
	defer stop()
	if ctx.Err() != nil {
		return result{failure: errors.New("the worker was stopped"), interrupted: true}
	}
	if cause := claim.Err(); cause != nil {
		return result{failure: fmt.Errorf("the claim was lost, because %w", cause)}
	}
	p, err := w.guard.Start(child.Command{
		Args:  w.command,
		Env:   []string{"KVORUM_QUEUE=" + w.queue, "KVORUM_JOB=" + j.id, "KVORUM_JOB_ATTEMPT=" + j.attempt},
		Stdin: bytes.NewReader(j.body), Stdout: w.cmd.OutOrStdout(), Stderr: w.cmd.ErrOrStderr(),
	})
	if err != nil {
		return result{failure: err, fatal: &exit.Failure{Code: exit.Error, Err: err}}
	}
	defer p.Close()
	if w.timeout > 0 {
		defer time.AfterFunc(w.timeout, func() { claim.End(errTimeout) }).Stop()
	}
	o := p.Supervise(child.Policy{
		Tenure: claim, Signals: signals, FinishWait: time.Duration(w.finishWait),
		Stuck: func(err error) { cli.Logf(w.cmd, "job %s: %v; waiting for the command to exit", j.id, err) },
	})
	if o.Err != nil && o.Remaining == nil {
		o.Remaining = p.Stop(claim.Grace()) // what it has left behind must not run beside the next attempt
	}
	r := result{failure: o.Err}
	switch {
	case o.Lost == errTimeout:
		r.failure = fmt.Errorf("timed out after %v", w.timeout)
	case o.Lost != nil && o.Remaining != nil:
		r.failure = fmt.Errorf("the claim was lost, because %w", o.Lost)
	case o.Lost != nil:
		r.failure = fmt.Errorf("stopped: the claim was lost, because %w", o.Lost)
	case o.Err != nil:
		// A service manager may have signaled the command directly.
		stoppedByShutdown := ctx.Err() != nil && (o.Signaled() || w.finishWait == 0)
		r.interrupted = o.Interrupted || stoppedByShutdown
	}
	switch {
	case o.Remaining == nil, errors.Is(r.failure, o.Remaining):
	case r.failure == nil:
		cli.Logf(w.cmd, "job %s: %v", j.id, o.Remaining)
	default:
		r.failure = fmt.Errorf("%w, and %w", r.failure, o.Remaining)
	}
	return r
}

var errTimeout = errors.New("timeout")
