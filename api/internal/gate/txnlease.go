package gate

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/state"
)

// groupProposer is an optional part of a Backend.
type groupProposer interface {
	// ProposeTogether is Propose for commands that are applied in their order, within one entry.
	ProposeTogether(ctx context.Context, commands ...[]byte) ([]state.Outcome, error)
}

// A prelude is a command that precedes a write in its Raft entry. It passes the same checks, but shares the write's turn. If it
// does not pass them, the write is proposed alone.
type prelude struct {
	Write
	proposed bool
	outcome  state.Outcome
	err      error
}

// preludeIDSuffix derives the request ID of a prelude from that of its call. No header can contain it.
const preludeIDSuffix = "\x00prelude"

// leaseGrant is the method under which the grants of transactions are recorded.
var leaseGrant = &Method{name: pb.Lease_LeaseGrant_FullMethodName}

// ProposeWithLease is Writes.ProposeOnce for a transaction that requests its lease; see package txnlease. It returns the TTL too,
// or 0 if the lease was not granted.
func (g *Gate) ProposeWithLease(
	ctx context.Context, grant *pb.LeaseGrantRequest, txn *pb.TxnRequest, sent []byte,
) (_ state.Outcome, seconds int64, _ error) {
	p := &prelude{Write: g.Writes.newWrite(state.LeaseGrant, grant, sent)}
	w := g.Writes.newWrite(state.Txn, txn, sent)
	w.prelude = p
	out, err := g.Writes.propose(ctx, &w)
	if !p.proposed {
		return out, 0, err
	}

	g.Durations.Observe(state.LeaseGrant, p.began, p.err)
	g.Clients.countLease(g.Clients.Of(ctx), p.outcome.Response)
	if g.Audit.Records(false, p.err) {
		g.Audit.recordCall(ctx, leaseGrant, p.began, time.Since(p.began), p.User(), grant, p.outcome.Response, p.err)
	}
	granted, _ := p.outcome.Response.(*pb.LeaseGrantResponse)
	return out, granted.GetTTL(), err
}

// sendAfter proposes a command that was admitted, after its prelude if possible.
func (ws *Writes) sendAfter(ctx context.Context, p *prelude, command []byte) (state.Outcome, error) {
	p.mayWait, p.isPrelude = true, true
	defer ws.release(&p.Write)
	group, ok := ws.backend.(groupProposer)
	if !ok || ws.admit(ctx, &p.Write) != nil || p.full {
		return ws.backend.Propose(ctx, command)
	}
	first, err := p.command.Append(nil)
	if err != nil {
		return state.Outcome{}, err
	}
	outcomes, err := group.ProposeTogether(ctx, first, command)
	p.proposed, p.err = true, err
	if err != nil {
		return state.Outcome{}, err
	}
	if p.outcome = outcomes[0]; p.outcome.Refusal != nil {
		p.err = p.outcome.Refusal
	}
	return outcomes[1], nil
}
