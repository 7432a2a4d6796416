package failover

import (
	"context"

	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// searchConnections is the number of new connections on which a pool with one endpoint searches for its lineage. If a balancer
// chooses at random among three members, all of them reach the same one with a probability of 1 in 6,561.
const searchConnections = 8

// search surveys an only endpoint. If any connection reaches the cluster own, the pool continues there. Otherwise that cluster has
// been replaced, as far as a client can tell: by a descendant if one has responded, and else by the last one that has.
func (p *Pool) search(conn grpc.ClientConnInterface, e *Endpoint, own lineage.Lineage) lineage.Lineage {
	best := own
	var spare *link // nil for the current connection
	for n := 0; ; n++ {
		p.mu.Lock()
		ctx, cancel := context.WithTimeout(p.ctx, 2*e.probeLimit())
		p.mu.Unlock()
		r, responded := p.ask(ctx, conn, pin{e, spare})
		cancel()
		isFinal, isUsable := own.ID.IsZero() || n == searchConnections, false
		hasDescendant := best.Compare(own) == lineage.Descendant
		switch {
		case !responded:
		case r.belongsTo(own.ID) && r.superseded:
			// A superseded cluster releases its clients.
		case r.belongsTo(own.ID):
			ctx, cancel := context.WithTimeout(p.ctx, quorumWait)
			if !hasDescendant || p.confirmsQuorum(ctx, conn, pin{e, spare}, own.ID) {
				best, isUsable = own, true
			}
			cancel()
			isFinal = true
		case r.IsPromotedFrom(own.ID):
			// The address leads to a standby only after the operator has redirected it. A restored copy, in contrast, may
			// run at the address of a former member.
			best, isUsable, isFinal = r.Lineage, true, true
		case !hasDescendant, r.Compare(own) == lineage.Descendant:
			best, isUsable = r.Lineage, true
		}
		if spare != nil {
			spare.settle(isFinal && isUsable)
		}
		if isFinal || !p.budget.Wait(p.ctx, probeInterval) {
			return best
		}
		p.mu.Lock()
		current := e.link
		p.mu.Unlock()
		if spare = current.openSpare(); spare == nil {
			return own // the search is incomplete
		}
	}
}
