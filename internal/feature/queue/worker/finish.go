package worker

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/tenure"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// finish acknowledges a job. If the worker continues and the queue had a backlog, the same call takes the next job, which may be
// returned together with an error.
//
// That call needs space and a lease, which an acknowledgment must not depend on. So if it fails, finish sends a plain one. It leaves the
// ID of the call in id, whose repetition receives any job that the call has claimed.
func (w *Worker) finish(ctx context.Context, j *Job, id *takeID, continues bool) (*Job, error) {
	if j.backlog && continues {
		text := requestid.New()
		next, err := w.advance(ctx, j, text)
		if failover.Transient(err) { // if that attempt was executed, a plain acknowledgment would find the claim gone
			next, err = w.advance(ctx, j, text)
		}
		if err == nil || errors.Is(err, tenure.ErrGone) {
			return next, err
		}
		*id = takeID{text: text, isRepetition: true}
	}
	return nil, persist(ctx, func() error { return w.acknowledge(ctx, j) })
}

// advance makes one attempt to acknowledge a job and take another.
func (w *Worker) advance(ctx context.Context, j *Job, id string) (next *Job, _ error) {
	err := w.onClaim(metadata.AppendToOutgoingContext(ctx, requestid.Header, id), j, func(ctx context.Context, _ queue.Receipt) error {
		sent := time.Now()
		r, err := queuepb.NewQueuesClient(w.Conn.Store.Conn).Take(ctx, &queuepb.TakeRequest{
			Queue: w.Queue, Worker: &queuepb.Worker{Ttl: int64(w.TTL), Name: w.name}, Acknowledge: j.receipt,
		})
		next = jobOf(r, sent)
		if r.GetGone() {
			return queue.ErrClaimGone
		}
		return err
	})
	return next, err
}
