package failover

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/extension"
)

// leaderMemory is how long a pool relies on that trailer.
const leaderMemory = 10 * time.Second

// knownLeader is the endpoint that has last reported that it leads.
type knownLeader struct {
	endpoint *Endpoint
	seen     time.Time
}

type leaderKey struct{}

// PreferLeader returns a context whose calls go to the leader if it is known and as healthy as the other endpoints. Writes with a
// request ID do that anyway; this is for other calls that lead to a write, such as taking a job. It only saves messages between
// members (see leaderForLocked): every member can serve these calls.
func PreferLeader(ctx context.Context) context.Context {
	return context.WithValue(ctx, leaderKey{}, true)
}

// observeRole records the trailer of a health check, which is empty if that has reached no server.
func (p *Pool) observeRole(e *Endpoint, trailer metadata.MD) {
	p.mu.Lock()
	defer p.mu.Unlock()
	e.isProxy = trailer[extension.ProxyTrailer] != nil
	if trailer[extension.LeaderTrailer] != nil {
		p.mu.leader = knownLeader{e, time.Now()}
	} else if p.mu.leader.endpoint == e {
		p.mu.leader = knownLeader{}
	}
}

// leaderLocked returns the endpoint of the leader, or nil if it is not known.
func (p *Pool) leaderLocked() *Endpoint {
	if time.Since(p.mu.leader.seen) > leaderMemory {
		return nil
	}
	return p.mu.leader.endpoint
}

// leaderForLocked returns the index of the leader if a call should prefer it to equally good endpoints, and otherwise -1. A write
// saves two messages between members there, and shares its Raft entry with those of more clients. With 32 users on two cores, that
// raises the rate of puts by about a third.
func (p *Pool) leaderForLocked(c *call) int {
	switch {
	case c.lineageID == 0 && c.ctx.Value(leaderKey{}) == nil:
		// A read, or a write without an ID. The pool could not repeat that write if the leader failed, whereas a follower survives
		// the election.
		return -1
	case c.background, p.options.Proxy: // these come from many clients, whose load the members must share
		return -1
	}
	return slices.Index(p.mu.endpoints, p.leaderLocked())
}
