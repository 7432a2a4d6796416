package api

import (
	"context"
	"iter"

	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// queueMember implements queue.Member.
type queueMember struct {
	*API
	writes *gate.QueueWrites
}

func (m queueMember) Mark() *queuepb.Mark {
	view := m.backend.View()
	if !view.Supports(queueplan.AddKind) {
		return nil
	}
	end := state.RequestsOf(view).End
	return &queuepb.Mark{History: end.History, Offset: end.Offset, Revision: int64(view.Revision)}
}

func (m queueMember) Add(ctx context.Context, c *queuepb.AddCommand, request []byte) (*queuepb.PutResponse, error) {
	outline := queueplan.EnqueueOutline(queueplan.Keys(c.Prefix), c.Jobs...)
	r, err := m.writes.Propose(ctx, gate.QueueCommand{Kind: queueplan.AddKind, Command: c, Outline: outline, Request: request})
	response, _ := r.(*queuepb.PutResponse)
	return response, err
}

func (m queueMember) Enqueue(ctx context.Context, k queueplan.Keys, all []*queue.Submission, isBatch bool) error {
	commands, parts := make([]*queuepb.EnqueueCommand, len(all)), make([]gate.Part, len(all))
	for i, s := range all {
		commands[i], parts[i] = s.Command, gate.Part{Command: s.Alone(k), Request: s.AppendIdentity(nil, k), Index: s.Index}
	}
	var err error
	if outline, p := queueplan.EnqueueOutline(k, commands...), &parts[0]; isBatch {
		err = m.writes.ProposeAll(ctx, queueplan.EnqueueKind, outline, parts)
	} else {
		p.Response, err = m.writes.Propose(ctx, gate.QueueCommand{Kind: queueplan.EnqueueKind, Command: p.Command, Outline: outline, Request: p.Request})
		if gate.IsQueueRefusal(err) {
			p.Refusal, err = err, nil
		}
	}
	for i, part := range parts {
		all[i].Added, _ = part.Response.(*queuepb.PutResponse)
		all[i].Err = part.Refusal
	}
	return err
}

func (m queueMember) MayHaveParts(ctx context.Context, count int) bool {
	return m.writes.MayHaveParts(ctx, count)
}

// barrier waits until a read is linearizable, at most for the request timeout.
func (m queueMember) barrier(ctx context.Context) error {
	ctx, cancel := m.gate.Limited(ctx)
	defer cancel()
	return m.backend.Barrier(ctx)
}

// historyStep is the number of revisions that Records reads between two checks of its context.
const historyStep = 10_000

func (m queueMember) Records(ctx context.Context, k queueplan.Keys, after int64, visit func(key string, value []byte) bool) error {
	if err := m.barrier(ctx); err != nil {
		return err
	}
	view, jobs := m.backend.View(), k.Count(queueplan.Jobs)
	if refusal := view.ReadOnly(); refusal != nil { // a standby may still receive the job
		return refusal
	}
	span := state.Span{Key: []byte(jobs.Key), End: []byte(jobs.End)}
	for last := state.Revision(after); last < view.Revision && ctx.Err() == nil; last += historyStep {
		for e, err := range view.History(span, last+1, last+historyStep) {
			if err != nil || (!e.Deleted && !visit(string(e.Key), state.DecodePair(e.Pair).Value)) {
				return err
			}
		}
	}
	return ctx.Err()
}

func (m queueMember) claimCommand(c *queuepb.AdvanceCommand) gate.QueueCommand {
	command := gate.QueueCommand{Kind: queueplan.AdvanceKind, Command: c, Outline: queueplan.ClaimOutline(c.Claim), Request: c.Claim.Prefix}
	if c.DoneId == 0 && !m.backend.View().Supports(command.Kind) {
		command.Kind, command.Command = queueplan.ClaimKind, c.Claim
	}
	return command
}

func (m queueMember) Claim(ctx context.Context, c *queuepb.AdvanceCommand) (*queuepb.ClaimResponse, error) {
	r, err := m.writes.Propose(ctx, m.claimCommand(c))
	response, _ := r.(*queuepb.ClaimResponse)
	return response, err
}

func (m queueMember) IsRepetition(ctx context.Context, c *queuepb.ClaimCommand) bool {
	return m.writes.IsRepetition(ctx, m.claimCommand(&queuepb.AdvanceCommand{Claim: c}))
}

func (m queueMember) LeaseEpoch() queue.LeaseEpoch {
	s := m.backend.Status()
	if s.Leader != s.Member || m.backend.View().ReadOnly() != nil {
		return queue.LeaseEpoch{}
	}
	return queue.LeaseEpoch{Term: uint64(s.Term), Interruptions: s.Interruptions}
}

func (m queueMember) IsSuperseded() bool { return m.gate.Admission.Superseded() }

func (m queueMember) EmptyLeases(ctx context.Context) (iter.Seq[int64], error) {
	if err := m.barrier(ctx); err != nil {
		return nil, err
	}
	return func(yield func(int64) bool) {
		for l := range m.backend.View().Leases() {
			isEmpty := keyspace.ClassOfLease(int64(l.ID)) == keyspace.ProducerLease && m.backend.View().LeaseKeyCount(l.ID) == 0
			if isEmpty && !yield(int64(l.ID)) {
				return
			}
		}
	}, nil
}

func (m queueMember) LeasedKeys(ctx context.Context) (iter.Seq[string], error) {
	if err := m.barrier(ctx); err != nil {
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
