package queue

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/format/queuepb"
	"github.com/kvorum/kvorum/internal/format/queueplan"
	"github.com/kvorum/kvorum/internal/format/requestid"
)

// KeyTTLDefault is how long an idempotency key is remembered by default.
const KeyTTLDefault = 10 * time.Minute

// Added is the result of a put.
type Added struct {
	ID        int64 `json:"id"`
	Duplicate bool  `json:"duplicate"` // an earlier put with the same key has added the job
}

// RequestID makes the attempts of a request take effect once; see package requestid. Both fields are optional.
type RequestID struct{ Text, Position string }

// attach returns the context of a call that has the ID.
func (id RequestID) attach(ctx context.Context) context.Context {
	switch {
	case id.Text == "":
		return ctx
	case id.Position == "":
		return metadata.AppendToOutgoingContext(ctx, requestid.Header, id.Text)
	}
	return metadata.AppendToOutgoingContext(ctx, requestid.Header, id.Text, requestid.PositionHeader, id.Position)
}

// Enqueue has a member add a job. See LacksService for the error of a store that cannot.
func Enqueue(ctx context.Context, s coord.Store, name string, job *queuepb.Job, id RequestID, o ...grpc.CallOption) (Added, error) {
	r, err := queuepb.NewQueuesClient(s.Conn).Enqueue(id.attach(ctx), &queuepb.PutRequest{Queue: name, Job: job}, o...)
	if f := r.GetRejection(); f != nil {
		err = &coord.Error{Status: int(f.HttpStatus), Message: f.Message, Exceeded: f.Exceeded}
	}
	return Added{ID: r.GetId(), Duplicate: r.GetDuplicate()}, err
}

// Put appends a job to a queue. It also returns the value of requestid.ResultHeader, if there is one.
func (m *Module) Put(ctx context.Context, c Caller, name string, job *queuepb.Job, id RequestID) (_ Added, result string, _ error) {
	var header metadata.MD
	added, err := Enqueue(ctx, c.Store, name, job, id, grpc.Header(&header))
	if LacksService(err) {
		return m.queue(name).putOnce(ctx, c, job, id)
	}
	if len(job.Key) == 0 && id.Text == "" {
		added.Duplicate = false // a proxy has repeated its own call
	}
	return added, cmp.Or(header[requestid.ResultHeader]...), err
}

// add turns a job into a command, and has it executed by the state machine or by this host. hasID says that the execution recognizes a
// repetition of the request.
func (q *queue) add(
	ctx context.Context, c Caller, job *queuepb.Job, hasID bool,
	execute func(context.Context, Caller, *queuepb.EnqueueCommand) (*queuepb.PutResponse, error),
) (added *queuepb.PutResponse, _ error) {
	rejection := q.module.space.check(ctx, c.Store)
	if rejection == nil {
		rejection = q.producerLeases.retry(func() error {
			command, err := q.enqueueCommand(ctx, c, job)
			if err == nil {
				added, err = execute(ctx, c, command)
			}
			return err
		})
		if coord.Is(rejection, queueplan.ErrFull) {
			return nil, q.explainFull(ctx, c.Store, job.LengthMax)
		}
		if !coord.Is(rejection, fault.NoSpace) && !coord.Is(rejection, fault.LeaseQuota) {
			return added, rejection
		}
	}
	if len(job.Key) == 0 && !hasID {
		return nil, rejection
	}

	// A duplicate or a repetition needs no space.
	added, err := execute(ctx, c, &queuepb.EnqueueCommand{Prefix: []byte(q.Keys), Job: &queuepb.Job{Key: job.Key}, OnlyKnown: true})
	if coord.Is(err, queueplan.ErrUnknown) {
		return nil, rejection
	}
	return added, err
}

func (q *queue) enqueueCommand(ctx context.Context, c Caller, job *queuepb.Job) (_ *queuepb.EnqueueCommand, err error) {
	began := time.Now()
	command := &queuepb.EnqueueCommand{Prefix: []byte(q.Keys), Job: job, Time: began.UnixMilli()}
	if delay := time.Duration(job.Delay); delay > 0 {
		command.Due = q.module.dueTime(began, delay)
		command.DelayLease, err = q.producerLeases.get(ctx, c, began, delay)
	}
	if len(job.Key) > 0 && err == nil {
		command.KeyLease, err = q.producerLeases.get(ctx, c, began, time.Duration(job.KeyTtl))
	}
	return command, err
}

// explainFull returns the error of a job that has found the queue at its limit.
func (q *queue) explainFull(ctx context.Context, s coord.Store, limit int64) error {
	counts, err := readerOf(ctx, s)(q.Count(queueplan.Jobs), q.Count(queueplan.Dead))
	if err != nil {
		return err
	}
	full := coord.Errorf(http.StatusTooManyRequests, "the queue %q is full: it has %d jobs, of which %d are dead, "+
		"and its limit is %d; add workers, or discard dead jobs", q.name, max(limit, counts[0].Count+counts[1].Count), counts[1].Count, limit)
	full.Exceeded = "queue-length"
	return full
}
