package worker

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// Enqueue adds a job that has all its options set, and retries for at most the time limit. After a transient error, the job may have
// been added.
//
// All attempts have the same request ID, which protects against one that arrives late. They also name the same key, which Enqueue gives
// the job if it has none. At a cluster that ignores IDs, and after a cutover, only that key deduplicates; see sender.
func Enqueue(ctx context.Context, conn *cluster.Conn, name string, job *queuepb.Job, limit time.Duration) (queue.Added, error) {
	hasKey := len(job.Key) > 0
	if !hasKey {
		setKey(job, []byte(rand.Text()), limit)
	}
	if err := queue.CheckPut(job); err != nil {
		return queue.Added{}, asRejection(err)
	}
	o := enqueue(ctx, conn, name, job, hasKey, limit)
	return o.Added, o.Err
}

// setKey gives a job a key that outlasts the attempts within a time limit.
func setKey(job *queuepb.Job, key []byte, limit time.Duration) {
	job.Key, job.KeyTtl = key, int64(limit+time.Minute)
}

// enqueue is Enqueue for a valid job with a key. needsKey says that the key must be stored below ids/.
func enqueue(ctx context.Context, conn *cluster.Conn, name string, job *queuepb.Job, needsKey bool, limit time.Duration) (o Outcome) {
	ctx, cancel := context.WithTimeout(failover.PreferLeader(ctx), limit)
	defer cancel()
	id := rand.Text()           // a proxy has to recognize a repetition, which members do not report for an ID from requestid.New
	timeout := conn.Timeout / 2 // leaves time for a second attempt
	s := newSender(conn, id, &queuepb.PutRequest{Queue: name, Job: job}, needsKey)
	mayBeAdded, err := repeat(ctx, func() error {
		attempt := ctx
		if !conn.HonorsRequestIDs(ctx) {
			var cancel context.CancelFunc
			attempt, cancel = context.WithTimeout(ctx, timeout)
			defer cancel()
		}
		r, err := s.send(attempt)
		if err == nil {
			o.Added, err = queue.AddedOf(r)
		}
		if attempt.Err() != nil { // the proxy makes several calls, which a slow cluster may never finish in that time
			timeout = min(2*timeout, 2*conn.Timeout)
		}
		return asRejection(err)
	})
	o.Err, o.Uncertain = err, err != nil && mayBeAdded
	return o
}

// repeat makes attempts to add jobs until one ends without a transient error, or ctx ends, and returns the last error. mayBeAdded
// says that an attempt has failed without showing that it has added nothing. It may even take effect after a later one was refused.
func repeat(ctx context.Context, attempt func() error) (mayBeAdded bool, _ error) {
	var retry pause.Backoff
	for isFirst := true; ; isFirst = false {
		err := attempt()
		if err == nil || (isFirst && failover.Misdirected(err)) {
			return mayBeAdded, err
		}
		if !failover.Transient(err) {
			return mayBeAdded || !isRefusal(err), err
		}
		mayBeAdded = true
		if ctx.Err() != nil {
			return true, err
		}
		retry.Wait(ctx)
	}
}
