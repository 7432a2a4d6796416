package worker

import (
	"context"
	"crypto/rand"
	"errors"
	"strconv"
	"time"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/format/queuepb"
	"github.com/kvorum/kvorum/internal/format/requestid"
	"github.com/kvorum/kvorum/internal/recipe/queue"
)

// ErrNotSent is the outcome of the jobs after a request that has failed. Sending them could have changed the order.
var ErrNotSent = errors.New("it was not sent, because an earlier request has failed")

// An Outcome is the result for one job of EnqueueAll.
type Outcome struct {
	queue.Outcome
	Uncertain bool // despite Err, the job may have been added
}

// EnqueueAll adds valid jobs in their order, and returns an outcome for each. It splits them into requests, and retries each for at
// most the time limit, as Enqueue does. The next request follows once the outcome of the previous one is known. It may change the jobs.
func EnqueueAll(ctx context.Context, conn *cluster.Conn, name string, jobs []*queuepb.Job, limit time.Duration) []Outcome {
	outcomes, hasKey := make([]Outcome, 0, len(jobs)), make([]bool, len(jobs))
	prefix := rand.Text()
	for i, job := range jobs {
		if hasKey[i] = len(job.Key) > 0; !hasKey[i] {
			job.Key, job.KeyTtl = strconv.AppendInt([]byte(prefix), int64(i), 10), int64(limit+time.Minute)
		}
	}
	for hasFailed := false; len(outcomes) < len(jobs) && !hasFailed; {
		rest := jobs[len(outcomes):]
		outcomes, hasFailed = enqueueBatch(ctx, conn, name, rest[:queue.FitBatch(rest)], limit, outcomes)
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
	ctx context.Context, conn *cluster.Conn, name string, jobs []*queuepb.Job, limit time.Duration, outcomes []Outcome,
) (_ []Outcome, hasFailed bool) {
	limited, cancel := context.WithTimeout(failover.PreferLeader(ctx), limit)
	defer cancel()
	var retry pause.Backoff
	id, mayBeAdded := queue.RequestID{Text: requestid.New()}, false
	for isFirst := true; conn.PrefersGRPC(limited); isFirst = false {
		results, err := queue.EnqueueBatch(limited, conn.Store, name, jobs, id)
		if queue.NeedsSingles(err) {
			break
		}
		if err == nil {
			for _, o := range results {
				outcomes = append(outcomes, Outcome{Outcome: o})
			}
			return outcomes, false
		}
		err = asRejection(err)
		isFinal := !failover.Transient(err) || (isFirst && failover.Misdirected(err))
		mayBeAdded = mayBeAdded || !isFinal
		if isFinal || !retry.Wait(limited) {
			for range jobs {
				outcomes = append(outcomes, Outcome{queue.Outcome{Err: err}, mayBeAdded})
			}
			return outcomes, true
		}
	}

	// The keys of the jobs keep these from adding what an attempt above has added.
	for _, job := range jobs {
		if hasFailed && !mayBeAdded {
			break
		} else if hasFailed {
			outcomes = append(outcomes, outcomes[len(outcomes)-1])
			continue
		}
		added, err := enqueue(ctx, conn, name, job, limit)
		hasFailed = failover.Transient(err)
		outcomes = append(outcomes, Outcome{queue.Outcome{Added: added, Err: err}, hasFailed && (mayBeAdded || !failover.Misdirected(err))})
	}
	return outcomes, hasFailed
}
