package worker

import (
	"context"
	"crypto/rand"
	"errors"
	"strconv"
	"time"

	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// ErrNotSent is the outcome of the jobs after a request that has failed. Sending them could have changed the order.
var ErrNotSent = errors.New("it was not sent, because an earlier request has failed")

// An Outcome is the result for one job of EnqueueAll.
type Outcome struct {
	queue.Outcome
	Uncertain bool // despite Err, the job may have been added
}

// BatchOptions are the options of EnqueueAll.
type BatchOptions struct {
	Limit time.Duration // for the attempts of each request, as in Enqueue

	// StopAtRefusal sends no further request once a job was refused. Otherwise later jobs may be added, for example because a worker
	// has made room.
	StopAtRefusal bool
}

// EnqueueAll adds valid jobs in their order, and returns an outcome for each. It splits them into requests. The next request follows once
// the outcome of the previous one is known. It may change the jobs.
func EnqueueAll(ctx context.Context, conn *cluster.Conn, name string, jobs []*queuepb.Job, options BatchOptions) []Outcome {
	outcomes, hasKey := make([]Outcome, 0, len(jobs)), make([]bool, len(jobs))
	prefix := rand.Text()
	for i, job := range jobs {
		if hasKey[i] = len(job.Key) > 0; !hasKey[i] {
			setKey(job, strconv.AppendInt([]byte(prefix), int64(i), 10), options.Limit)
		}
	}
	for hasFailed := false; len(outcomes) < len(jobs) && !hasFailed; {
		from := len(outcomes)
		to := from + queue.FitBatch(jobs[from:])
		outcomes, hasFailed = enqueueBatch(ctx, conn, name, jobs[from:to], hasKey[from:to], options, outcomes)
	}
	for i := range outcomes {
		outcomes[i].Duplicate = outcomes[i].Duplicate && hasKey[i] // otherwise an earlier attempt of this call has added it
	}
	for len(outcomes) < len(jobs) {
		outcomes = append(outcomes, Outcome{Outcome: queue.Outcome{Err: ErrNotSent}})
	}
	return outcomes
}

// enqueueBatch sends one request, and appends its outcomes. hasFailed says that no further job may be sent.
func enqueueBatch(
	ctx context.Context, conn *cluster.Conn, name string, jobs []*queuepb.Job, hasKey []bool, options BatchOptions, outcomes []Outcome,
) (_ []Outcome, hasFailed bool) {
	tracked, wasRepeated := failover.TrackRepetitions(ctx)
	limited, cancel := context.WithTimeout(failover.PreferLeader(tracked), options.Limit)
	defer cancel()
	var results []queue.Outcome // remains nil if the jobs must be sent one at a time
	s := newSender(conn, requestid.New(), &queuepb.PutRequest{Queue: name, Jobs: jobs}, hasKey...)
	mayBeAdded, err := repeat(limited, func() error {
		if s.mark == nil && !conn.HonorsRequestIDs(limited) {
			return nil
		}
		r, err := s.send(limited)
		if err == nil {
			results, err = queue.OutcomesOf(r, jobs)
		}
		if queue.NeedsSingles(err) {
			return nil
		}
		return asRejection(err)
	})
	mayBeAdded = mayBeAdded || wasRepeated()

	for i, job := range s.request.Jobs {
		var o Outcome
		switch {
		case err != nil:
			o.Err, hasFailed = err, true
		case results != nil:
			o.Outcome = results[i]
		case !hasFailed: // the key of the job keeps this from adding what an attempt above has added
			single, wasRepeated := failover.TrackRepetitions(ctx)
			o = enqueue(single, conn, name, job, true, options.Limit)
			o.Uncertain, hasFailed = o.Uncertain || wasRepeated(), failover.Transient(o.Err)
		case mayBeAdded:
			o.Err = outcomes[len(outcomes)-1].Err
		default:
			return outcomes, true
		}
		o.Uncertain = o.Err != nil && (o.Uncertain || mayBeAdded)
		outcomes, hasFailed = append(outcomes, o), hasFailed || o.Uncertain || (o.Err != nil && options.StopAtRefusal)
	}
	return outcomes, hasFailed
}
