// Package worker adds jobs to queues and processes them. The commands enqueue and work share it with package client.
package worker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/tenure"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// pollTime is how long a take waits for a job.
const pollTime = 10 * time.Second

// settleTime is how long a take without a result may delay the worker's stop.
const settleTime = time.Second

// ConcurrencyMax limits Worker.Concurrency.
const ConcurrencyMax = 1000

// Worker takes the jobs of a queue, renews their claims, and reports their results. All fields but Drain are required.
type Worker struct {
	Conn        *cluster.Conn
	Queue       string
	TTL         time.Duration // the TTL of claims
	Concurrency int
	Drain       bool // stop when no job is waiting

	Program string // describes the worker to operators
	CLI     string // the name of the command-line client, for remedies
	Logf    func(format string, args ...any)

	// Execute runs one attempt of a job. It must stop when the claim is lost.
	Execute func(ctx context.Context, j *Job, claim *tenure.Tenure) Result

	name   string
	outage failover.OutageCauses
	streak streak
}

// Run processes jobs until ctx ends or a request is rejected for good, and then waits for the running ones.
func (w *Worker) Run(ctx context.Context) error {
	host, _ := os.Hostname()
	w.name = strings.ToValidUTF8(fmt.Sprintf("%s on %s (PID %d)", filepath.Base(w.Program), host, os.Getpid()), "")
	loops, ctx := errgroup.WithContext(ctx)
	for range w.Concurrency {
		loops.Go(func() error { return w.loop(ctx) })
	}
	return loops.Wait()
}

// Job is a job that was taken.
type Job struct {
	ID, Attempt int64
	Body        []byte

	receipt string
	claimed time.Time // the TTL began no earlier
	backlog bool      // see queuepb.TakeResponse
}

func (w *Worker) loop(ctx context.Context) error {
	var (
		retry pause.Backoff
		full  = failover.SpaceBackoff()
		id    takeID
	)
	wait := pollTime
	if w.Drain {
		wait = 0
	}
	for w.streak.wait(ctx) {
		isFirst := !id.isRepetition
		j, err := w.take(ctx, &id, wait)
		switch {
		case j != nil:
			w.recovered()
			for j != nil {
				if j, err = w.process(ctx, j, &id); err != nil {
					return err
				}
			}
		case ctx.Err() != nil:
		case isFirst && isInterruption(err):
		case failover.Transient(err) && !w.Drain:
			if w.outage.Add(err) {
				w.Logf("cannot take jobs, retrying: %v", err)
			}
			retry.Wait(ctx)
		case failover.OutOfSpace(err) && !w.Drain:
			if w.outage.Add(err) {
				w.Logf("cannot take jobs until there is space (\"%s doctor\" says what is full): %v", w.CLI, err)
			}
			full.Wait(ctx)
		case err != nil, w.Drain:
			return err
		default:
			w.recovered()
		}
	}
	return w.settle(ctx, &id)
}

// settle repeats a take that has no result when the worker stops. Its response may have been on the way, and the job would then lose an
// attempt without having started. Execute reports such a job as interrupted.
func (w *Worker) settle(stopped context.Context, id *takeID) error {
	if !id.isRepetition {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(stopped), settleTime)
	defer cancel()
	if j, _ := w.take(ctx, id, 0); j != nil { // after an error, the claim expires
		_, err := w.process(stopped, j, id)
		return err
	}
	return nil
}

func (w *Worker) recovered() {
	if w.outage.End() {
		w.Logf("the queue is available again")
	}
}

// process executes a job, and reports the result. That may claim the next job, or leave a take to repeat in id. It returns an error only if
// the worker cannot continue.
func (w *Worker) process(ctx context.Context, j *Job, id *takeID) (next *Job, err error) {
	// The time of the claim is a lower bound, which lies far too early if the take has moved between members.
	if sent := time.Now(); sent.Sub(j.claimed) > w.TTL/4 && w.renew(ctx, j) == nil {
		j.claimed = sent
	}
	claim := tenure.Keep(w.TTL, j.claimed, func(ctx context.Context) error { return w.renew(ctx, j) }, nil)
	result := w.Execute(ctx, j, claim)
	if lost := claim.Err(); errors.Is(lost, tenure.ErrNoSpace) && !errors.Is(result.Failure, lost) { // a handler may return any error
		w.Logf("job %d: the claim was lost, because %v", j.ID, lost)
	}
	claim.Close()

	reporting, cancel := w.reportingContext(ctx)
	defer cancel()
	if result.Failure != nil {
		w.reportFailure(reporting, ctx, j, result)
	} else if next, err = w.finish(reporting, j, id, ctx.Err() == nil && result.Fatal == nil); err != nil {
		w.Logf("job %d is done, but may be delivered again: its acknowledgement was not confirmed: %v", j.ID, err)
	}
	if result.Fatal == nil {
		w.updateStreak(ctx, j, result)
	}
	return next, result.Fatal
}

// reportingContext returns the context in which a result is reported. A claim survives an outage of any length, so a worker reports
// for as long as it runs. One that has to exit gives up after the TTL, when the claim has expired unless there is an outage.
func (w *Worker) reportingContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if w.Drain {
		return context.WithTimeout(context.WithoutCancel(ctx), w.TTL)
	}
	reporting, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		pause.For(reporting, w.TTL)
		cancel()
	})
	return reporting, func() {
		stop()
		cancel()
	}
}

// reportFailure releases a job. That is a write, so it waits for space until running ends, which is when the worker stops.
func (w *Worker) reportFailure(ctx, running context.Context, j *Job, result Result) {
	w.Logf("job %d, attempt %d: %v", j.ID, j.Attempt, result.Failure)
	how := queue.Release{Delay: queue.BackOff, Error: result.Failure.Error(), Interrupted: result.Interrupted}
	if result.Output != "" && !result.Interrupted {
		how.Error += ": " + result.Output
	}
	switch {
	case result.Permanent:
		how.Permanent = true
	case result.Delay != nil:
		how.Delay = *result.Delay
	case running.Err() != nil || result.Interrupted:
		how.Delay = 0 // the job is probably not at fault
	}
	var released queue.Released
	release := func() (err error) {
		for full := failover.SpaceBackoff(); ; {
			released, err = w.release(ctx, j, how)
			if !failover.OutOfSpace(err) || w.Drain || !full.Wait(running) {
				return err
			}
		}
	}
	if err := persist(ctx, release); err != nil && how.Permanent { // the claim expires
		w.Logf("job %d may be delivered again: its permanent failure was not confirmed: %v", j.ID, err)
	}
	if released.Dead {
		w.Logf("job %d is dead; to retry it: %s queues retry %s %d", j.ID, w.CLI, w.Queue, j.ID)
	}
}

// updateStreak records a result that has been reported.
func (w *Worker) updateStreak(ctx context.Context, j *Job, result Result) {
	switch {
	case w.Drain:
		// Pauses would let the retries become due, so this worker would use up more attempts instead of fewer.
	case ctx.Err() != nil:
	case result.Failure == nil:
		w.streak.end()
	case w.streak.extend(j.ID, func() *queue.Info { return w.readQueue(ctx) }):
		w.Logf("%d different jobs have failed in a row; pausing between jobs until one succeeds", queue.StreakMin)
	}
}

// readQueue returns the statistics of the queue, or nil after an error.
func (w *Worker) readQueue(ctx context.Context) *queue.Info {
	ctx, cancel := context.WithTimeout(ctx, w.Conn.Timeout)
	defer cancel()
	q, err := queue.Get(ctx, w.Conn.Store, w.Queue)
	if err != nil {
		return nil
	}
	return &q
}

// persist repeats a request that ends a claim until the server responds, or until ctx ends.
func persist(ctx context.Context, request func() error) error {
	var retry pause.Backoff
	for {
		if err := request(); errors.Is(err, tenure.ErrGone) || !failover.Transient(err) || !retry.Wait(ctx) {
			return err
		}
	}
}

// Result is the end of an attempt.
type Result struct {
	Failure     error // nil if the job is done
	Interrupted bool  // the job is not at fault, for example because the worker is stopping
	Fatal       error // the worker cannot go on

	// Output is the end of a command's error output. It follows Failure in the stored reason, but not in the log.
	Output string

	// These replace the backoff after a failure. They exclude each other, and Interrupted.
	Permanent bool           // the job is dead at once
	Delay     *time.Duration // the time until the next attempt
}

// Unstarted returns the result of an attempt that must not start, because the worker is stopping or the claim is lost.
func Unstarted(ctx context.Context, claim *tenure.Tenure) (_ Result, ok bool) {
	if ctx.Err() != nil {
		return Result{Failure: errors.New("the worker was stopped"), Interrupted: true}, true
	}
	if cause := claim.Err(); cause != nil {
		return Result{Failure: fmt.Errorf("the claim was lost, because %w", cause), Interrupted: true}, true
	}
	return Result{}, false
}
