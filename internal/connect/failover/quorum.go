package failover

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// The endpoints that respond to a survey do not show whether a cluster works: a client may list only some of its members, and
// one of those may be restarting. So before a pool leaves a cluster, it asks the members to confirm a quorum. Other surveys skip
// that step, because it involves the leader.

// quorumWait is how long a pool waits for that confirmation. It covers an election, and a new connection to a restarted member.
const quorumWait = 4 * time.Second

// confirmsQuorum reports whether a member belongs to a lineage, and confirms its quorum. The member holds the check during
// an election.
func (p *Pool) confirmsQuorum(ctx context.Context, conn grpc.ClientConnInterface, to pin, id lineage.ID) bool {
	r, _ := p.ask(metadata.AppendToOutgoingContext(ctx, extension.ConfirmHeader, "true"), conn, to)
	return r.belongsTo(id) && !r.superseded
}

// confirmQuorums sets hasQuorum in the replies of a survey, where that can change its result.
func (p *Pool) confirmQuorums(conn grpc.ClientConnInterface, endpoints []*Endpoint, own lineage.Choice, reported []reply) {
	p.mu.Lock()
	votes, configured := votesLocked(endpoints, reported)
	p.mu.Unlock()
	switch next := lineage.Choose(own, votes, configured); {
	case next.ID == own.ID:
	case !own.ID.IsZero():
		p.confirmOwn(conn, endpoints, own.Lineage, reported)
	case next.Provisional:
		p.confirmAncestors(conn, endpoints, next.Lineage, reported)
	}
}

// confirmOwn waits until a member of the pool's cluster confirms a quorum. It also asks the silent endpoints again.
func (p *Pool) confirmOwn(conn grpc.ClientConnInterface, endpoints []*Endpoint, own lineage.Lineage, reported []reply) {
	ctx, cancel := context.WithTimeout(p.ctx, quorumWait)
	defer cancel()
	var checks sync.WaitGroup
	for i, e := range endpoints {
		checks.Go(func() {
			for r, to := &reported[i], (pin{endpoint: e}); ctx.Err() == nil; pause.For(ctx, probeInterval) {
				if r.isMissing() {
					*r, _ = p.ask(ctx, conn, to)
				}
				switch {
				case r.isMissing():
				case !r.belongsTo(own.ID):
					return
				case r.superseded:
					cancel()
				case p.confirmsQuorum(ctx, conn, to, own.ID):
					r.Lineage, r.hasQuorum = own, true // a proxy reports only the fingerprint
					cancel()
				}
			}
		})
	}
	checks.Wait()
}

// confirmAncestors asks the members of the clusters from which a pool's first lineage descends. The first request of each command
// waits for this, so it does not wait for an election.
func (p *Pool) confirmAncestors(conn grpc.ClientConnInterface, endpoints []*Endpoint, first lineage.Lineage, reported []reply) {
	ctx, cancel := context.WithTimeout(requireLeader(p.ctx), overdueBase)
	defer cancel()
	var checks sync.WaitGroup
	for i, e := range endpoints {
		if r := &reported[i]; r.Compare(first) == lineage.AncestorOf && !r.superseded {
			checks.Go(func() { r.hasQuorum = p.confirmsQuorum(ctx, conn, pin{endpoint: e}, r.ID) })
		}
	}
	checks.Wait()
}
