package client

import (
	"cmp"
	"context"
	"strconv"
	"time"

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

// ErrJobTaken is the error of [Client.CancelJob] for a job that a worker has claimed, or that is dead.
var ErrJobTaken = worker.ErrTaken

// CancelJob deletes a waiting or delayed job by the ID from [Client.Enqueue]. It returns false if the queue has no such job, for example
// because it is finished, and [ErrJobTaken] if it is too late. A job that waits for a retry can be canceled too.
//
// During an outage it retries for up to a minute. If it gives up, or if ctx ends, the job may have been canceled.
func (c *Client) CancelJob(ctx context.Context, queue string, id int64) (bool, error) {
	_, invalid := queues.ParseID(strconv.FormatInt(id, 10))
	if err := cmp.Or(queues.CheckName(queue), invalid); err != nil {
		return false, failed(ctx, "cancel a job in", queue, err)
	}
	ctx, end, err := c.begin(ctx)
	if err != nil {
		return false, err
	}
	defer end()
	canceled, err := worker.Cancel(ctx, c.conn, queue, id, time.Minute)
	return canceled, failed(ctx, "cancel a job in", queue, err)
}
