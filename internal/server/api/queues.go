package api

import (
	"context"
	"iter"

	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/server/api/gate"
)

// queueMember implements queue.Member.
type queueMember struct {
	*API
	writes *gate.QueueWrites
}

func (m queueMember) Enqueue(ctx context.Context, all []*queue.Submission, isBatch bool) error {
	if isBatch {
		return m.enqueueBatch(ctx, all)
	}
	s := all[0]
	r, err := m.writes.Propose(ctx, gate.QueueCommand{
		Kind: queueplan.EnqueueKind, Command: s.Command, Outline: queueplan.EnqueueOutline(s.Command), Request: s.Request,
	})
	s.Added, _ = r.(*queuepb.PutResponse)
	s.Err = err
	if gate.IsQueueRefusal(err) {
		return nil
	}
	return err
}

func (m queueMember) enqueueBatch(ctx context.Context, all []*queue.Submission) error {
	commands, parts := make([]*queuepb.EnqueueCommand, len(all)), make([]gate.Part, len(all))
	for i, s := range all {
		commands[i], parts[i] = s.Command, gate.Part{Command: s.Command, Request: s.Request, Index: s.Index}
	}
	err := m.writes.ProposeAll(ctx, queueplan.EnqueueKind, queueplan.EnqueueOutline(commands...), parts)
	for i, part := range parts {
		all[i].Added, _ = part.Response.(*queuepb.PutResponse)
		all[i].Err = part.Refusal
	}
	return err
}

func claimCommand(c *queuepb.ClaimCommand) gate.QueueCommand {
	return gate.QueueCommand{Kind: queueplan.ClaimKind, Command: c, Outline: queueplan.ClaimOutline(c), Request: c.Prefix}
}

func (m queueMember) Claim(ctx context.Context, c *queuepb.ClaimCommand) (*queuepb.ClaimResponse, error) {
	r, err := m.writes.Propose(ctx, claimCommand(c))
	response, _ := r.(*queuepb.ClaimResponse)
	return response, err
}

func (m queueMember) IsRepetition(ctx context.Context, c *queuepb.ClaimCommand) bool {
	return m.writes.IsRepetition(ctx, claimCommand(c))
}

func (m queueMember) LeaseEpoch() queue.LeaseEpoch {
	s := m.backend.Status()
	if s.Leader != s.Member || m.backend.View().ReadOnly() != nil {
		return queue.LeaseEpoch{}
	}
	return queue.LeaseEpoch{Term: uint64(s.Term), Interruptions: s.Interruptions}
}

func (m queueMember) LeasedKeys(ctx context.Context) (iter.Seq[string], error) {
	ctx, cancel := m.gate.Limited(ctx)
	defer cancel()
	if err := m.backend.Barrier(ctx); err != nil {
		return nil, err
	}
	view := m.backend.View()
	return func(yield func(string) bool) {
		for l := range view.Leases() {
			if keyspace.ClassOfLease(int64(l.ID)) == keyspace.OrdinaryClass {
				continue
			}
			for key := range view.LeaseKeys(l.ID) {
				if !yield(key) {
					return
				}
			}
		}
	}, nil
}
