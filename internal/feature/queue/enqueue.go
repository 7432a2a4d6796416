package queue

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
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
	return metadata.AppendToOutgoingContext(ctx, requestid.Header, id.Text, extension.PositionHeader, id.Position)
}

// Enqueue has a member add a job. See LacksService for the error of a store that cannot.
func Enqueue(ctx context.Context, s kvstore.Store, name string, job *queuepb.Job, id RequestID, o ...grpc.CallOption) (Added, error) {
	r, err := Send(ctx, s, &queuepb.PutRequest{Queue: name, Job: job}, id, o...)
	if err != nil {
		return Added{}, err
	}
	return AddedOf(r)
}

// Send sends a request to a member.
func Send(ctx context.Context, s kvstore.Store, r *queuepb.PutRequest, id RequestID, o ...grpc.CallOption) (*queuepb.PutResponse, error) {
	return queuepb.NewQueuesClient(s.Conn).Enqueue(id.attach(ctx), r, o...)
}

// AddedOf returns the result of a single job.
func AddedOf(r *queuepb.PutResponse) (_ Added, err error) {
	if f := r.GetRejection(); f != nil {
		err = &kvstore.Error{Status: int(f.HttpStatus), Message: f.Message, Exceeded: f.Exceeded}
	}
	return Added{ID: r.GetId(), Duplicate: r.GetDuplicate()}, err
}

// Put appends a job to a queue. It also returns the value of extension.ResultHeader, if there is one.
func (m *Module) Put(ctx context.Context, c Caller, name string, job *queuepb.Job, id RequestID) (_ Added, result string, _ error) {
	var header metadata.MD
	added, err := Enqueue(ctx, c.Store, name, job, id, grpc.Header(&header))
	if LacksService(err) {
		return m.queue(name).putOnce(ctx, c, job, id)
	}
	if len(job.Key) == 0 && id.Text == "" {
		added.Duplicate = false // a proxy has repeated its own call
	}
	return added, cmp.Or(header[extension.ResultHeader]...), err
}

// A Submission is a job on its way through add.
type Submission struct {
	job     *queuepb.Job
	Index   int                     // in its request
	knownID int64                   // not 0 if search has found the job
	Command *queuepb.EnqueueCommand // without a prefix
	delay   *sharedLease            // the lease of its delay, or nil

	Added *queuepb.PutResponse
	Err   error // why it was not added
}

// An executor has the commands of submissions executed in their order, by the state machine or by this host, and sets their results. An
// error concerns all of them.
type executor func(context.Context, Caller, []*Submission) error

// add turns jobs into commands, and has them executed. hasID says that the execution recognizes a repetition of the request. Afterwards,
// each submission has a result.
func (q *queue) add(ctx context.Context, c Caller, all []*Submission, hasID bool, execute executor) {
	pending, isBatch := all, len(all) > 1
	if isBatch { // Only a member executes those, and unlike etcd, it never applies a write that it refuses.
		defer q.revokeDelays(c, all, func(s *Submission) bool { return s.Added.GetDuplicate() || (s.Err != nil && isRefusal(s.Err)) })
	}
	rejection := q.module.space.check(ctx, c.Store)
	if rejection == nil {
		rejection = q.producerLeases.retry(func() error {
			if err := q.setCommands(ctx, c, pending); err != nil {
				if isBatch {
					q.revokeDelays(c, pending, func(*Submission) bool { return true })
				}
				return err
			}
			if err := execute(ctx, c, pending); err != nil {
				return err
			}
			if pending = failedWith(pending, queueplan.ErrLeaseGone); len(pending) > 0 {
				return pending[0].Err
			}
			return nil
		})
		q.explainFull(ctx, c.Store, failedWith(all, queueplan.ErrFull))
		if !kvstore.Is(rejection, fault.NoSpace) && !kvstore.Is(rejection, fault.LeaseQuota) {
			fail(pending, rejection)
			return
		}
	}

	// A duplicate or a repetition needs no space.
	fail(pending, rejection)
	known := slices.DeleteFunc(slices.Clone(pending), func(s *Submission) bool { return len(s.job.Key) == 0 && !hasID })
	if len(known) == 0 {
		return
	}
	for _, s := range known {
		s.Command = &queuepb.EnqueueCommand{Job: &queuepb.Job{Key: s.job.Key}, OnlyKnown: true, KnownId: s.knownID}
	}
	if err := execute(ctx, c, known); err != nil {
		fail(known, err)
	}
	fail(failedWith(known, queueplan.ErrUnknown), rejection)
}

func failedWith(all []*Submission, refusal error) (some []*Submission) {
	for _, s := range all {
		if s.Err != nil && kvstore.Is(s.Err, refusal) {
			some = append(some, s)
		}
	}
	return some
}

func fail(all []*Submission, err error) {
	for _, s := range all {
		s.Added, s.Err = nil, err
	}
}

// leaseCallsMax is the number of leases that one batch grants or revokes at a time.
const leaseCallsMax = 128

// setCommands gives each submission its command. Jobs with different delays need different leases, which it grants concurrently.
// Otherwise each would cost a commit, and the first leases could expire before the last was granted.
func (q *queue) setCommands(ctx context.Context, c Caller, all []*Submission) error {
	began, first := time.Now(), all[0].job
	if !slices.ContainsFunc(all, func(s *Submission) bool { return s.job.Delay != first.Delay || s.job.KeyTtl != first.KeyTtl }) {
		for _, s := range all {
			if err := q.setCommand(ctx, c, began, s); err != nil {
				return err
			}
		}
		return nil
	}
	grants, untilFailure := errgroup.WithContext(ctx)
	grants.SetLimit(leaseCallsMax)
	for _, s := range all {
		grants.Go(func() error {
			if err := untilFailure.Err(); err != nil {
				return err
			}
			return q.setCommand(ctx, c, began, s) // a canceled grant could leave a lease behind
		})
	}
	return grants.Wait()
}

func (q *queue) setCommand(ctx context.Context, c Caller, began time.Time, s *Submission) (err error) {
	s.Command = &queuepb.EnqueueCommand{Job: s.job, Time: began.UnixMilli(), KnownId: s.knownID}
	if s.knownID != 0 {
		return nil
	}
	if delay := time.Duration(s.job.Delay); delay > 0 {
		if s.delay, err = q.producerLeases.share(ctx, c, began, delay); err != nil {
			return err
		}
		s.Command.Due, s.Command.DelayLease = q.module.dueTime(began, delay), s.delay.id
	}
	if queueplan.HasKey(s.job) {
		s.Command.KeyLease, err = q.producerLeases.get(ctx, c, began, time.Duration(s.job.KeyTtl))
	}
	return err
}

// revokeDelays revokes the leases that only the delays of skipped jobs would have used. A few refused batches could otherwise fill the
// producer's allowance of leases for as long as those delays.
func (q *queue) revokeDelays(c Caller, all []*Submission, isSkipped func(*Submission) bool) {
	ctx, cancel := q.module.writeContext()
	defer cancel()
	var revocations errgroup.Group
	revocations.SetLimit(leaseCallsMax)
	for _, s := range all {
		shared := s.delay
		if shared == nil || !isSkipped(s) {
			continue
		}
		s.delay = nil
		if q.producerLeases.giveBack(shared) {
			revocations.Go(func() error {
				_, err := c.Store.Lease.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: shared.id})
				return err
			})
		}
	}
	_ = revocations.Wait() // a lease that remains expires
}

// explainFull replaces the errors of jobs that have found the queue at their limit.
func (q *queue) explainFull(ctx context.Context, store kvstore.Store, refused []*Submission) {
	if len(refused) == 0 {
		return
	}
	counts, err := readerOf(ctx, store)(q.Count(queueplan.Jobs), q.Count(queueplan.Dead))
	if err != nil {
		fail(refused, err)
		return
	}
	for _, s := range refused {
		limit := s.job.LengthMax
		full := kvstore.Errorf(http.StatusTooManyRequests, "the queue %q is full: it has %d jobs, of which %d are dead, "+
			"and its limit is %d; add workers, or discard dead jobs", q.name, max(limit, counts[0].Count+counts[1].Count), counts[1].Count, limit)
		full.Exceeded = "queue-length"
		s.Err = full
	}
}

// CheckPut is CheckJob for a job with a key. Its error is the one with which the route would reject the job.
func CheckPut(job *queuepb.Job) error {
	if CheckJob(job) == nil {
		return nil
	}
	_, err := ParsePut(formatPut(job))
	return cmp.Or(err, route.TooLarge(JobBytesMax))
}

// CheckJob returns an error unless a job is within the limits, and has all its options set.
func CheckJob(job *queuepb.Job) error {
	return cmp.Or(checkKnown(job),
		checkRange("the size of the job", len(job.Body), 0, JobBytesMax), checkRange("delay", time.Duration(job.Delay), 0, DelayMax),
		checkRange("attempts", job.Attempts, 1, AttemptsMax), checkRange("length_max", job.LengthMax, 1, LengthMax),
		checkRange("the size of the key", len(job.Key), 0, textBytesMax), checkRange("key_ttl", time.Duration(job.KeyTtl), time.Second, DelayMax))
}
