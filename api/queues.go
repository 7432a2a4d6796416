package api

import (
	"context"
	"iter"
	"sort"
	"strings"

	"github.com/kvorum/kvorum/api/internal/gate"
	"github.com/kvorum/kvorum/internal/format/queuepb"
	"github.com/kvorum/kvorum/internal/format/quotaclass"
	"github.com/kvorum/kvorum/internal/format/requestid"
	"github.com/kvorum/kvorum/internal/recipe/queue"
	"github.com/kvorum/kvorum/internal/rules/queueplan"
	"github.com/kvorum/kvorum/rpc"
)

// queueMember implements queue.Member.
type queueMember struct {
	*API
	writes *gate.QueueWrites
}

func (m queueMember) HasCommands(ctx context.Context) bool {
	supports := func() bool { return m.backend.View().Supports(queueplan.EnqueueKind) }
	// Another member may have raised the format, and executed an earlier attempt with the ID.
	id, _ := rpc.Header(ctx, requestid.Header)
	return supports() || (requestid.Chosen(id) && m.gate.Auth.CatchUp(ctx) && supports())
}

func (m queueMember) Enqueue(ctx context.Context, proposals []queue.Proposal, isBatch bool) error {
	commands, parts := make([]*queuepb.EnqueueCommand, len(proposals)), make([]gate.Part, len(proposals))
	for i, p := range proposals {
		commands[i], parts[i] = p.Command, gate.Part{Command: p.Command, Request: p.Request, Index: p.Index}
	}
	outline := queueplan.EnqueueOutline(commands...)
	if !isBatch {
		p := &proposals[0]
		r, err := m.writes.Propose(ctx, gate.QueueCommand{Kind: queueplan.EnqueueKind, Command: p.Command, Outline: outline, Request: p.Request})
		if gate.IsQueueRefusal(err) {
			p.Refusal, err = err, nil
		}
		p.Response, _ = r.(*queuepb.PutResponse)
		return err
	}
	err := m.writes.ProposeAll(ctx, queueplan.EnqueueKind, outline, parts)
	for i, part := range parts {
		proposals[i].Response, _ = part.Response.(*queuepb.PutResponse)
		proposals[i].Refusal = part.Refusal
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

func (m queueMember) HasQuota(key string) bool {
	quotas := m.backend.View().Quotas() // they do not overlap
	after := sort.Search(len(quotas), func(i int) bool { return quotas[i].Prefix > key })
	return after > 0 && strings.HasPrefix(key, quotas[after-1].Prefix)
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
			if quotaclass.OfLease(int64(l.ID)) == quotaclass.Ordinary {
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
