package worker

import (
	"context"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/tenure"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// urgent returns a context whose gRPC calls a server admits even if the program's large writes have used up the memory of their
// connection. Otherwise those could delay a renewal until its claim has expired.
func urgent(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, extension.UrgentHeader, "true")
}

// A takeID identifies the attempts of one take, so that a claim whose response is lost is delivered to the next attempt.
type takeID struct {
	text         string
	isRepetition bool // an attempt has ended without a result
}

// take makes one attempt. It returns nil if no job is waiting.
func (w *Worker) take(ctx context.Context, id *takeID, wait time.Duration) (*Job, error) {
	if !id.isRepetition {
		id.text = requestid.New()
	}
	j, err := w.sendTake(ctx, *id, wait)
	err = asRejection(err)
	id.isRepetition = failover.Transient(err) || (err != nil && ctx.Err() != nil)
	return j, err
}

func (w *Worker) sendTake(ctx context.Context, id takeID, wait time.Duration) (*Job, error) {
	store, end, err := w.Conn.BeginLongPoll()
	if err != nil {
		return nil, err
	}
	defer end()
	ctx, cancel := context.WithTimeout(urgent(failover.PreferLeader(ctx)), wait+w.Conn.Timeout)
	defer cancel()
	ctx = metadata.AppendToOutgoingContext(ctx, requestid.Header, id.text)
	if id.isRepetition {
		ctx = metadata.AppendToOutgoingContext(ctx, extension.RepetitionHeader, "1")
	}
	sent := time.Now()
	r, err := queuepb.NewQueuesClient(store.Conn).Take(ctx, &queuepb.TakeRequest{
		Queue: w.Queue, Worker: &queuepb.Worker{Ttl: int64(w.TTL), Name: w.name}, Wait: int64(wait),
	})
	return jobOf(r, sent), err
}

// jobOf returns the job in the response to a take, or nil.
func jobOf(r *queuepb.TakeResponse, sent time.Time) *Job {
	if r.GetReceipt() == "" {
		return nil
	}
	return &Job{ID: r.Id, Attempt: r.Attempt, Body: r.Body, receipt: r.Receipt, claimed: sent.Add(time.Duration(r.Waited)), backlog: r.Backlog}
}

// onClaim sends a request that concerns the claim of a job. It returns tenure.ErrGone if that has ended.
func (w *Worker) onClaim(ctx context.Context, j *Job, send func(context.Context, queue.Receipt) error) error {
	receipt, err := queue.ParseReceipt(j.receipt)
	if err != nil {
		return err
	}
	// After a timeout, the pool avoids that member. This one leaves time for another before the claim expires.
	ctx, cancel := context.WithTimeout(urgent(failover.PreferLeader(ctx)), min(w.Conn.Timeout, w.TTL/3))
	defer cancel()
	if err = asRejection(send(ctx, receipt)); isGone(err) {
		return tenure.ErrGone
	}
	return err
}

func (w *Worker) renew(ctx context.Context, j *Job) error {
	return w.onClaim(ctx, j, func(ctx context.Context, _ queue.Receipt) error {
		r, err := queuepb.NewQueuesClient(w.Conn.Store.Conn).Renew(ctx, &queuepb.RenewRequest{Queue: w.Queue, Receipt: j.receipt})
		if r.GetGone() {
			return queue.ErrClaimGone
		}
		return err
	})
}

func (w *Worker) acknowledge(ctx context.Context, j *Job) error {
	return w.onClaim(ctx, j, func(ctx context.Context, r queue.Receipt) error {
		return queue.Acknowledge(ctx, w.Conn.Store, w.Queue, r)
	})
}

func (w *Worker) release(ctx context.Context, j *Job, how queue.Release) (released queue.Released, _ error) {
	err := w.onClaim(ctx, j, func(ctx context.Context, r queue.Receipt) (err error) {
		released, err = queue.ReleaseAt(ctx, w.Conn.Store, w.Queue, r, how)
		return err
	})
	return released, err
}
