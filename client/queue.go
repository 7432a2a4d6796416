package client

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/connect/tenure"
	queues "github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/feature/queue/worker"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
)

// EnqueueOptions configures [Client.Enqueue]. A nil pointer selects the defaults.
type EnqueueOptions struct {
	Delay    time.Duration // time before the job can be taken
	Attempts int           // attempts after which the job is dead; default 18, which take about 90 minutes

	// For 10 minutes, further jobs with the same IdempotencyKey are not added, and return the ID of the first.
	IdempotencyKey string
}

// job returns a job with the options.
func (o *EnqueueOptions) job(body []byte) *queuepb.Job {
	return &queuepb.Job{
		Body: body, Delay: int64(o.Delay), Attempts: int64(cmp.Or(o.Attempts, queues.AttemptsDefault)),
		LengthMax: queues.LengthMax, Key: []byte(o.IdempotencyKey), KeyTtl: int64(queues.KeyTTLDefault),
	}
}

// Enqueue adds a job of up to 256 KiB to a queue, and returns its ID. During an outage it retries for up to a minute,
// without adding duplicates. If it gives up, the job may have been added.
func (c *Client) Enqueue(ctx context.Context, queue string, body []byte, o *EnqueueOptions) (int64, error) {
	if err := queues.CheckName(queue); err != nil {
		return 0, failed(ctx, "enqueue in", queue, err)
	}
	ctx, end, err := c.begin(ctx)
	if err != nil {
		return 0, err
	}
	defer end()
	added, err := worker.Enqueue(ctx, c.conn, queue, cmp.Or(o, new(EnqueueOptions)).job(body), time.Minute)
	return added.ID, failed(ctx, "enqueue in", queue, err)
}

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
}

// Work calls handle for the jobs of a queue, oldest first, and renews their claims meanwhile. A job is delivered at least
// once. A nil result acknowledges it. After an error it is retried with exponential backoff, and is dead after its last
// attempt. The context of handle ends with ctx, or with the cause [ErrLost] before the claim can expire.
//
// Work outlasts outages and cutovers. When ctx ends or the client is closed, it waits for the running jobs and returns nil;
// those that then fail do not use up an attempt. It returns an error if a request for a job is rejected.
func (c *Client) Work(ctx context.Context, queue string, handle func(context.Context, Job) error, o *WorkOptions) error {
	o = cmp.Or(o, new(WorkOptions))
	err := queues.CheckName(queue)
	switch {
	case o.Concurrency < 0 || o.Concurrency > worker.ConcurrencyMax:
		err = fmt.Errorf("the concurrency must be a number from 1 to %d", worker.ConcurrencyMax)
	case o.TTL != 0 && (o.TTL < time.Second || o.TTL > queues.TTLMax):
		err = fmt.Errorf("the TTL must be from 1s to %v, not %v", queues.TTLMax, o.TTL)
	}
	if err != nil {
		return failed(ctx, "work on", queue, err)
	}
	ctx, end, err := c.begin(ctx)
	if err != nil {
		return err
	}
	defer end()
	w := worker.Worker{
		Conn: c.conn, Queue: queue, TTL: cmp.Or(o.TTL, queues.TTLDefault), Concurrency: cmp.Or(o.Concurrency, 1),
		Program: os.Args[0], CLI: "kvorum", Logf: logAt(slog.LevelWarn),
	}
	w.Execute = func(ctx context.Context, j *worker.Job, claim *tenure.Tenure) worker.Result {
		if r, ok := worker.Unstarted(ctx, claim); ok {
			return r
		}
		claimed, cancel := whileHeld(ctx, claim)
		defer cancel()
		err := handle(claimed, Job{ID: j.ID, Attempt: int(j.Attempt), Body: j.Body})
		return worker.Result{Failure: err, Interrupted: err != nil && ctx.Err() != nil}
	}
	return withGrant(failed(ctx, "work on", queue, w.Run(ctx)), permission.ReadWrite, queues.Subject(queue))
}
