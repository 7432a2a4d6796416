package queue

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
)

// A proposal is an enqueue request at a member.
//
// In format 11, each job is a command. From format 12, the whole request is one. Its attempts may reach the log on both sides of that
// change. A single job has the same record in both formats, but a batch does not: format 11 has a record for each job, under IDs that
// the one command does not know. Two rules add each job once nevertheless:
//
//   - Format 12 refuses the old command, unless it is a repetition. So a member in that format knows all such records.
//   - If a batch has any, the member first repeats the old commands. The new one then names the jobs that they have added.
type proposal struct {
	*queue
	all            []*Submission
	isBatch, hasID bool
}

// execute is an executor.
func (p proposal) execute(ctx context.Context, _ Caller, some []*Submission) error {
	member := p.module.member
	if member.Mark() == nil || (p.isBatch && member.MayHaveParts(ctx, len(p.all))) {
		if err := member.Enqueue(ctx, p.Keys, some, p.isBatch); err != nil || len(failedWith(some, queueplan.ErrRetired)) == 0 {
			return err
		}
		if reused := failedWith(some, fault.RequestIDReused); len(reused) > 0 {
			return reused[0].Err
		}
	}

	var request []byte
	if p.hasID { // the record must have the same jobs in all attempts
		some = p.all
		for _, s := range some {
			request = s.AppendIdentity(request, p.Keys)
		}
	}
	command := &queuepb.AddCommand{Prefix: []byte(p.Keys), Jobs: make([]*queuepb.EnqueueCommand, len(some))}
	for i, s := range some {
		command.Jobs[i] = s.Command
		if s.Added != nil {
			command.Jobs[i] = &queuepb.EnqueueCommand{KnownId: s.Added.Id}
		}
	}
	response, err := member.Add(ctx, command, request)
	if err != nil && !kvstore.Is(err, queueplan.ErrLeaseGone) {
		return err
	}
	for i, s := range some {
		switch {
		case s.Added != nil:
		case err != nil:
			s.Err = err
		case response.Results[i].Id != 0:
			s.Added, s.Err = response.Results[i], nil
		case s.Command.OnlyKnown:
			s.Err = queueplan.ErrUnknown
		default:
			s.Err = queueplan.ErrFull
		}
	}
	return nil
}

// Alone returns the command that adds only this job, in format 11.
func (s *Submission) Alone(k queueplan.Keys) *queuepb.EnqueueCommand {
	c := s.Command
	return &queuepb.EnqueueCommand{
		Prefix: []byte(k), Job: c.Job, Time: c.Time, Due: c.Due, DelayLease: c.DelayLease, KeyLease: c.KeyLease, OnlyKnown: c.OnlyKnown,
	}
}

// AppendIdentity appends bytes that are equal for the attempts of one job, in all versions.
func (s *Submission) AppendIdentity(dst []byte, k queueplan.Keys) []byte {
	// The message has no text that could be invalid.
	dst, _ = proto.MarshalOptions{}.MarshalAppend(dst, &queuepb.EnqueueCommand{Prefix: []byte(k), Job: identityOf(s.job)})
	return dst
}

// errHistoryGone is not transient, because no repetition can succeed.
var errHistoryGone = status.Error(codes.FailedPrecondition,
	"kvorum: an earlier attempt may have added the job, and a restore or compaction has removed the history that would show it")

// search looks for automatic jobs in the history after a revision; see queuepb.PutRequest. An attempt that is applied after the search
// has a record here, and so is recognized by its request ID.
//
// The other jobs get ordinary keys. A cluster that has lost data may add them below that revision, where the next search would miss them.
func (q *queue) search(ctx context.Context, c Caller, all []*Submission, after int64) error {
	if err := q.checkReader(ctx, c.Store); err != nil {
		return err
	}
	if q.module.member.Mark() == nil {
		return errUnknownOption
	}
	missing := map[string]*Submission{}
	for _, s := range all {
		if s.job.Automatic && len(s.job.Key) > 0 {
			missing[queueplan.AutomaticID(s.job)] = s
		}
		s.job.Automatic = false
	}
	err := q.module.member.Records(ctx, q.Keys, after, func(key string, value []byte) bool {
		id := queueplan.AutomaticIDIn(value)
		if s := missing[id]; s != nil {
			s.knownID = q.IDOf(queueplan.Jobs, key)
			delete(missing, id)
		}
		return len(missing) > 0
	})
	if kvstore.Is(err, fault.Compacted) {
		return errHistoryGone
	}
	return err
}
