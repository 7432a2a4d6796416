package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/connect/tenure"
	queues "github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/feature/queue/worker"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// Job is one attempt at a job.
type Job struct {
	ID      int64 // a queue that was restored or deleted reuses IDs
	Attempt int   // counts from 1
	Body    []byte
}

// WorkOptions configures [Client.Work]. A nil pointer selects the defaults.
type WorkOptions struct {
	Concurrency int           // number of jobs that run at the same time; default 1
	TTL         time.Duration // time after which the job of a lost worker is delivered again; default 30 s

	// Timeout is the time after which the context of a job ends; by default there is none. If the handler has not returned 3 s
	// later, the attempt fails, and the worker continues without waiting for the handler.
	Timeout time.Duration

	// FinishWait is how long running jobs may continue after the context of Work has ended, or after [Client.Close] was called.
	// The client remains usable meanwhile.
	FinishWait time.Duration
}

// Permanent marks the error of a job for which no further attempt can succeed. The job is dead at once. Permanent(nil) is nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return &jobError{error: err}
}

// RetryAfter marks the error of a job whose next attempt is due after a delay of up to 30 days, instead of the backoff. The attempt
// counts. RetryAfter(delay, nil) is nil.
func RetryAfter(delay time.Duration, err error) error {
	if err == nil {
		return nil
	}
	return &jobError{error: err, delay: new(min(max(delay, 0), queues.DelayMax))}
}

// A jobError says what becomes of a job that has failed.
type jobError struct {
	error
	delay *time.Duration // nil if the failure is permanent
}

func (e *jobError) Unwrap() error { return e.error }

// Work calls handle for the jobs of a queue, oldest first, and renews their claims meanwhile. A job is delivered at least
// once. A nil result acknowledges it. After an error it is retried with exponential backoff, and is dead after its last
// attempt; [Permanent] and [RetryAfter] change that, unless the context of handle has ended. That context ends with ctx, after
// the timeout, or with the cause [ErrLost] before the claim can expire.
//
// Work outlasts outages and cutovers. When ctx ends or the client is closed, it waits for the running jobs and returns nil;
// those that fail after that has ended their context do not use up an attempt. It returns an error if a request for a job is rejected.
func (c *Client) Work(ctx context.Context, queue string, handle func(context.Context, Job) error, o *WorkOptions) error {
	o = cmp.Or(o, new(WorkOptions))
	err := queues.CheckName(queue)
	switch {
	case o.Concurrency < 0 || o.Concurrency > worker.ConcurrencyMax:
		err = fmt.Errorf("the concurrency must be a number from 1 to %d", worker.ConcurrencyMax)
	case o.TTL != 0 && (o.TTL < time.Second || o.TTL > queues.TTLMax):
		err = fmt.Errorf("the TTL must be from 1s to %v, not %v", queues.TTLMax, o.TTL)
	case o.Timeout < 0 || o.FinishWait < 0:
		err = errors.New("the options Timeout and FinishWait must not be negative")
	}
	if err != nil {
		return failed(ctx, "work on", queue, err)
	}
	ctx, end, err := c.begin(ctx)
	if err != nil {
		return err
	}
	defer end()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	active := &activeWorker{WorkOptions: *o, handle: handle, stop: stop, ended: make(chan struct{})}
	c.workers.Store(active, nil)
	defer c.workers.Delete(active)
	defer close(active.ended)
	w := worker.Worker{
		Conn: c.conn, Queue: queue, TTL: cmp.Or(o.TTL, queues.TTLDefault), Concurrency: cmp.Or(o.Concurrency, 1),
		Program: os.Args[0], CLI: "kvorum", Logf: logAt(slog.LevelWarn), Execute: active.execute,
	}
	return withGrant(failed(ctx, "work on", queue, w.Run(ctx)), permission.ReadWrite, queues.Subject(queue))
}

// An activeWorker is a call of Work. Its fields are immutable.
type activeWorker struct {
	WorkOptions
	handle func(context.Context, Job) error
	stop   context.CancelCauseFunc // the worker takes no more jobs
	ended  chan struct{}
}

// stopWorkers stops all workers, and waits until each has ended or has used up its FinishWait. It precedes the rest of Close, because
// a job may need the client to finish, for example for a lock.
func (c *Client) stopWorkers() {
	var finishing sync.WaitGroup
	defer finishing.Wait()
	for key := range c.workers.Range {
		w := key.(*activeWorker)
		w.stop(ErrClosed)
		finishing.Go(func() {
			select {
			case <-w.ended:
			case <-time.After(w.FinishWait):
			}
		})
	}
}

// execute implements worker.Worker.Execute.
func (w *activeWorker) execute(ctx context.Context, j *worker.Job, claim *tenure.Tenure) worker.Result {
	if r, ok := worker.Unstarted(ctx, claim); ok {
		return r
	}
	if w.FinishWait > 0 {
		var cancel context.CancelFunc
		ctx, cancel = outlast(ctx, w.FinishWait)
		defer cancel()
	}
	claimed, cancel := whileHeld(ctx, claim)
	defer cancel()
	err := w.call(claimed, Job{ID: j.ID, Attempt: int(j.Attempt), Body: j.Body})
	if timedOut, ok := err.(timeoutError); ok {
		return worker.Result{Failure: timedOut}
	}
	r := worker.Result{Failure: err, Interrupted: err != nil && ctx.Err() != nil}
	// A handler that was told to stop may mark that error like any other, but the job is not at fault.
	if marked, ok := errors.AsType[*jobError](err); ok && !r.Interrupted && claimed.Err() == nil {
		r.Permanent, r.Delay = marked.delay == nil, marked.delay
	}
	return r
}

// A timeoutError is the result of a handler that has failed, or was abandoned, after its time limit.
type timeoutError struct{ error }

// call runs the handler within its time limit.
func (w *activeWorker) call(ctx context.Context, j Job) error {
	if w.Timeout == 0 {
		return w.handle(ctx, j)
	}
	timedOut := fmt.Errorf("timed out after %v", w.Timeout)
	ctx, cancel := context.WithTimeoutCause(ctx, w.Timeout, timedOut)
	defer cancel()
	deadline, _ := ctx.Deadline()
	result := make(chan error, 1)
	go func() { result <- w.handle(ctx, j) }() // nothing can stop a handler that ignores its context
	select {
	case err := <-result:
		if err != nil && context.Cause(ctx) == timedOut {
			return timeoutError{fmt.Errorf("%w: %w", timedOut, err)}
		}
		return err
	case <-time.After(time.Until(deadline.Add(tenure.GraceMax))):
		return timeoutError{fmt.Errorf("%w, and the handler is still running", timedOut)}
	}
}

// outlast returns a context that ends some time after its parent, with the same cause.
func outlast(parent context.Context, by time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(parent))
	stop := context.AfterFunc(parent, func() {
		pause.For(ctx, by)
		cancel(context.Cause(parent))
	})
	return ctx, func() { stop(); cancel(nil) }
}
