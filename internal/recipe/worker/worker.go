// Package worker adds jobs to queues and processes them, over the HTTP API. The commands enqueue and work share it with
// package client.
package worker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/outage"
	"github.com/kvorum/kvorum/internal/recipe/queue"
	"github.com/kvorum/kvorum/internal/recipe/tenure"
)

// pollTime is how long a take waits for a job.
const pollTime = 10 * time.Second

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
	outage outage.Causes
	streak streak
}

// Run processes jobs until ctx ends or a request is rejected, and then waits for the running ones.
func (w *Worker) Run(ctx context.Context) error {
	host, _ := os.Hostname()
	w.name = fmt.Sprintf("%s on %s (PID %d)", filepath.Base(w.Program), host, os.Getpid())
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
}

func (w *Worker) loop(ctx context.Context) error {
	var retry pause.Backoff
	for w.streak.wait(ctx) {
		j, err := w.take(ctx)
		switch {
		case j != nil:
			w.recovered()
			if err := w.process(ctx, j); err != nil {
				return err
			}
		case ctx.Err() != nil:
		case failover.Transient(err) && !w.Drain:
			if w.outage.Add(err) {
				w.Logf("cannot take jobs, retrying: %v", err)
			}
			retry.Wait(ctx)
		case err != nil, w.Drain:
			return err
		default:
			w.recovered()
		}
	}
	return nil
}

func (w *Worker) recovered() {
	if w.outage.End() {
		w.Logf("the queue is available again")
	}
}

// take returns nil if no job is waiting.
func (w *Worker) take(ctx context.Context) (*Job, error) {
	wait, timeout := pollTime, pollTime+w.Conn.Timeout
	if w.Drain {
		wait, timeout = 0, w.Conn.Timeout
	}
	r, err := w.Conn.API.Do(failover.PreferLeader(ctx), apiclient.Request{
		Method: http.MethodPost, Path: "queues/" + w.Queue + "/take", Timeout: timeout,
		Query:      url.Values{"ttl": {w.TTL.String()}, "wait": {wait.String()}, "worker": {w.name}},
		Idempotent: !w.Drain, // the loop would take again anyway; a claim whose response is lost expires
	})
	if err != nil || r.Status == http.StatusNoContent {
		return nil, err
	}
	number := func(header string) int64 {
		n, _ := strconv.ParseInt(r.Header.Get(header), 10, 64)
		return n
	}
	return &Job{
		ID: number(queue.HeaderJob), Attempt: number(queue.HeaderAttempt), Body: r.Body,
		receipt: r.Header.Get(queue.HeaderReceipt),
		claimed: r.Sent.Add(time.Duration(number(queue.HeaderWaited)) * time.Millisecond),
	}, nil
}

// onClaim sends a request that concerns the claim of a job.
func (w *Worker) onClaim(
	ctx context.Context, j *Job, method, suffix string, query url.Values,
) (apiclient.Response, error) {
	r, err := w.Conn.API.Do(failover.PreferLeader(ctx), apiclient.Request{
		Method: method, Path: "queues/" + w.Queue + "/claims/" + j.receipt + suffix, Query: query,
		Idempotent: true, Timeout: min(w.Conn.Timeout, w.TTL/3), // leaves time for another member before the claim expires
	})
	if StatusOf(err) == http.StatusGone {
		err = tenure.ErrGone
	}
	return r, err
}

// process executes a job, and reports the result. It returns an error only if the worker cannot go on.
func (w *Worker) process(ctx context.Context, j *Job) error {
	claim := tenure.Keep(w.TTL, j.claimed, func(ctx context.Context) error {
		_, err := w.onClaim(ctx, j, http.MethodPut, "", nil)
		return err
	}, nil)
	result := w.Execute(ctx, j, claim)
	claim.Close()

	method, suffix, query := http.MethodDelete, "", url.Values{}
	if result.Failure != nil {
		w.Logf("job %d, attempt %d: %v", j.ID, j.Attempt, result.Failure)
		method, suffix = http.MethodPost, "/release"
		query.Set("error", result.Failure.Error())
		if ctx.Err() != nil || result.Interrupted {
			query.Set("delay", "0") // the job is probably not at fault
		}
		if result.Interrupted {
			query.Set("interrupted", "true")
		}
	}
	// After the TTL, the claim has usually expired, which has the same effect as a release.
	reporting, cancel := context.WithTimeout(context.WithoutCancel(ctx), w.TTL)
	defer cancel()
	r, err := w.report(reporting, j, method, suffix, query)
	if StatusOf(err) == http.StatusBadRequest && result.Interrupted {
		w.Logf("job %d uses up an attempt, because the server has an earlier version", j.ID)
		query.Del("interrupted")
		r, err = w.report(reporting, j, method, suffix, query)
	}
	var released queue.Released
	switch {
	case err != nil && result.Failure == nil:
		w.Logf("job %d is done, but may be delivered again: its acknowledgement was not confirmed: %v", j.ID, err)
	case json.Unmarshal(r.Body, &released) == nil && released.Dead:
		w.Logf("job %d is dead; to retry it: %s queues retry %s %d", j.ID, w.CLI, w.Queue, j.ID)
	}
	if result.Fatal == nil {
		w.updateStreak(ctx, j, result)
	}
	return result.Fatal
}

// updateStreak records a result that has been reported.
func (w *Worker) updateStreak(ctx context.Context, j *Job, result Result) {
	switch {
	case w.Drain:
		// Pauses would let the retries become due, so this worker would use up more attempts instead of fewer.
	case ctx.Err() != nil:
	case result.Failure == nil:
		w.streak.end()
	case w.streak.extend(j.ID, func() (int64, error) { return w.countFinished(ctx) }):
		w.Logf("%d different jobs have failed in a row; pausing between jobs until one succeeds", streakMin)
	}
}

// countFinished returns the number of jobs that have left the queue.
func (w *Worker) countFinished(ctx context.Context) (int64, error) {
	q, err := apiclient.Call[queue.Info](ctx, w.Conn.API, apiclient.Request{Path: "queues/" + w.Queue, Timeout: w.Conn.Timeout})
	return q.Total - q.Waiting - q.Claimed - q.Delayed - q.Dead, err
}

// report repeats a request that ends a claim until the server responds, or until ctx ends.
func (w *Worker) report(ctx context.Context, j *Job, method, suffix string, query url.Values) (apiclient.Response, error) {
	var retry pause.Backoff
	for {
		r, err := w.onClaim(ctx, j, method, suffix, query)
		if errors.Is(err, tenure.ErrGone) || !failover.Transient(err) || !retry.Wait(ctx) {
			return r, err
		}
	}
}

// Result is the end of an attempt.
type Result struct {
	Failure     error // nil if the job is done
	Interrupted bool  // the attempt has failed because the worker is stopping
	Fatal       error // the worker cannot go on
}

// Unstarted returns the result of an attempt that must not start, because the worker is stopping or the claim is lost.
func Unstarted(ctx context.Context, claim *tenure.Tenure) (_ Result, ok bool) {
	if ctx.Err() != nil {
		return Result{Failure: errors.New("the worker was stopped"), Interrupted: true}, true
	}
	if cause := claim.Err(); cause != nil {
		return Result{Failure: fmt.Errorf("the claim was lost, because %w", cause)}, true
	}
	return Result{}, false
}

// StatusOf returns the HTTP status of a rejected request, or 0.
func StatusOf(err error) int {
	if rejected, ok := errors.AsType[*apiclient.Error](err); ok {
		return rejected.Status
	}
	return 0
}
