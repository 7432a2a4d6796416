package gate

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/state"
)

// groupProposer is an optional part of a Backend.
type groupProposer interface {
	// ProposeTogether is Propose for commands that are applied in their order, within one entry.
	ProposeTogether(ctx context.Context, commands ...[]byte) ([]state.Outcome, error)
}

// A prelude is a command that precedes a write in its Raft entry. It passes the same checks, but shares the write's turn.
type prelude struct {
	Write
	method *Method // under which the audit log records it

	// declined is the error of the write if the prelude does not pass the checks. If it is nil, the write is then proposed alone.
	declined error

	proposed bool
	outcome  state.Outcome
	err      error
}

// sendAfter proposes a command that was admitted, after its preludes.
func (ws *Writes) sendAfter(ctx context.Context, preludes []*prelude, command []byte) (state.Outcome, error) {
	group, canGroup := ws.backend.(groupProposer)
	var commands [][]byte
	for _, p := range preludes {
		p.mayWait, p.isPrelude = true, true
		defer ws.release(&p.Write)
		if !canGroup || ws.admit(ctx, &p.Write) != nil || p.full {
			if p.declined != nil {
				return state.Outcome{}, p.declined
			}
			return ws.backend.Propose(ctx, command)
		}
		encoded, err := p.command.Append(nil)
		if err != nil {
			return state.Outcome{}, err
		}
		commands = append(commands, encoded)
	}

	outcomes, err := group.ProposeTogether(ctx, append(commands, command)...)
	for _, p := range preludes {
		p.proposed, p.err = true, err
	}
	if err != nil {
		return state.Outcome{}, err
	}
	for i, p := range preludes {
		if p.outcome = outcomes[i]; p.outcome.Refusal != nil {
			p.err = p.outcome.Refusal
		}
	}
	return outcomes[len(preludes)], nil
}

// proposeAfter proposes a write after its preludes, and counts and records those as if they were calls.
func (g *Gate) proposeAfter(ctx context.Context, w *Write, preludes ...*prelude) (state.Outcome, error) {
	w.preludes = preludes
	out, err := g.Writes.propose(ctx, w)
	for _, p := range preludes {
		if !p.proposed {
			continue
		}
		g.Durations.Observe(p.command.Kind, p.began, p.err)
		g.Clients.countLease(g.Clients.Of(ctx), p.outcome.Response)
		if g.Audit.Records(false, p.err) {
			g.Audit.recordCall(ctx, p.method, p.began, time.Since(p.began), p.User(), p.command.Request, p.outcome.Response, p.err)
		}
	}
	return out, err
}
