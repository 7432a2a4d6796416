package client

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	queues "github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/feature/queue/worker"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
)

// NewJob is a job for [Client.EnqueueAll].
type NewJob struct {
	Body []byte
	EnqueueOptions
}

// EnqueueStatus says what has become of a job of [Client.EnqueueAll].
type EnqueueStatus string

// The values of EnqueueStatus.
const (
	JobAdded     EnqueueStatus = "added"
	JobDuplicate EnqueueStatus = "duplicate" // a job with its IdempotencyKey had been added
	JobRefused   EnqueueStatus = "refused"   // it was not added
	JobUncertain EnqueueStatus = "uncertain" // it may have been added
)

// Enqueued is the result for one job of [Client.EnqueueAll].
type Enqueued struct {
	Status EnqueueStatus
	ID     int64 // of the job, or of the one that it duplicates
	Err    error // why it is refused or uncertain
}

// EnqueueAll adds any number of jobs to a queue, many in each request, and returns a result for each. The added jobs keep their
// order, unless one is refused and then added by a retry. Each request is retried as by [Client.Enqueue].
//
// The call is not atomic. It returns an error if any job is refused or uncertain, and the results then say which. If an argument is
// invalid, it adds nothing, and returns only the error.
func (c *Client) EnqueueAll(ctx context.Context, queue string, jobs []NewJob) ([]Enqueued, error) {
	const operation = "enqueue in"
	if err := queues.CheckName(queue); err != nil {
		return nil, failed(ctx, operation, queue, err)
	}
	requests := make([]*queuepb.Job, len(jobs))
	for i, job := range jobs {
		requests[i] = job.job(job.Body)
		if err := queues.CheckJob(requests[i]); err != nil {
			return nil, failed(ctx, operation, queue, fmt.Errorf("jobs[%d]: %w", i, err))
		}
	}
	ctx, end, err := c.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()

	results := make([]Enqueued, len(jobs))
	for i, o := range worker.EnqueueAll(ctx, c.conn, queue, requests, worker.BatchOptions{Limit: time.Minute}) {
		results[i] = Enqueued{statusOf(o), o.ID, rpctypes.Error(o.Err)}
		if o.Err != nil && err == nil {
			err = fmt.Errorf("jobs[%d] is the first that is %s: %w", i, results[i].Status, results[i].Err)
		}
	}
	return results, failed(ctx, operation, queue, err)
}

func statusOf(o worker.Outcome) EnqueueStatus {
	switch {
	case o.Uncertain:
		return JobUncertain
	case o.Err != nil:
		return JobRefused
	case o.Duplicate:
		return JobDuplicate
	}
	return JobAdded
}
