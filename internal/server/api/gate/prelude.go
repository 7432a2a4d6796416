package gate

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// groupProposer is an optional part of a Backend.
type groupProposer interface {
	// ProposeTogether is Propose for commands that are applied in their order, within one entry.
	ProposeTogether(ctx context.Context, commands ...[]byte) ([]state.Outcome, error)
}

// A prelude is a command that precedes a write in its Raft entry. It passes the same checks, but shares the write's window. If it does
// not pass them, the write is proposed alone.
type prelude struct {
	Write
	method *Method // under which the audit log records it

	proposed bool
	outcome  state.Outcome
	err      error
}

// sendAfter proposes a command that was admitted, after its prelude. The checks of the prelude use the context of the call, which
// knows its client and headers without a search.
func (ws *Writes) sendAfter(call, ctx context.Context, p *prelude, command []byte) (state.Outcome, error) {
	group, canGroup := ws.backend.(groupProposer)
	p.mayWait, p.isPrelude = true, true
	defer ws.release(&p.Write)
	if !canGroup || ws.admit(call, &p.Write) != nil || p.full {
		return ws.backend.Propose(ctx, command)
	}
	encoded, err := p.command.Append(nil)
	if err != nil {
		return state.Outcome{}, err
	}

	outcomes, err := group.ProposeTogether(ctx, encoded, command)
	p.proposed, p.err = true, err
	if err != nil {
		return state.Outcome{}, err
	}
	if p.outcome = outcomes[0]; p.outcome.Refusal != nil {
		p.err = p.outcome.Refusal
	}
	return outcomes[1], nil
}

// proposeAfter proposes a write after its prelude, and counts and records that as if it were a call.
func (g *Gate) proposeAfter(ctx context.Context, w *Write, p *prelude) (state.Outcome, error) {
	w.prelude = p
	out, err := g.Writes.propose(ctx, w)
	if !p.proposed {
		return out, err
	}
	g.Durations.Observe(p.command.Kind, p.began, p.err)
	g.Clients.countLease(g.Clients.Of(ctx), p.outcome.Response)
	if g.Audit.Records(false, p.err) {
		g.Audit.recordCall(ctx, p.method, p.began, time.Since(p.began), p.User(), p.command.Request, p.outcome.Response, p.err)
	}
	return out, err
}
