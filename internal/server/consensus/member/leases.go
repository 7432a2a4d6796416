package member

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Calls to the leader. Request: ids of leases, 8 bytes each, big endian.
// Response: a number of seconds for each, in the same form.
//
// A request to renew may end with the byte partialResults. The response may then contain leader.Undecided. Earlier
// versions reject such a request as malformed.
const (
	callRenew     = "lease-renew"
	callRemaining = "lease-remaining"

	partialResults = 1
)

// expiry measures the time of leases and v2 keys while this member leads, and routes calls about leases to the
// leader.
type expiry struct {
	*node
	leases               *leader.Leases
	deadlines            *leader.Deadlines
	renewals, remainders *leaseBatcher
}

func newExpiry(n *node, leadership *leader.Leadership, cluster leader.Cluster, r *metric.Registry) *expiry {
	const suspension = 2 * time.Second // longer than the pauses of a busy host
	e := &expiry{node: n}
	e.deadlines = leader.NewDeadlines(leader.DeadlineOptions{AfterOutage: e.afterOutage, Suspension: suspension}, cluster)
	e.leases = leader.NewLeases(leader.LeaseOptions{
		Grace:       n.electionTimeout,
		AfterOutage: e.afterOutage,
		Suspension:  suspension,
		Lookahead:   func(ctx context.Context) ([][]byte, error) { return n.replica.Lookahead(ctx) },
		Metrics:     r,
	}, leadership, cluster)
	e.renewals = e.newLeaseBatcher(leaseRoute{
		n, callRenew, unlessSuperseded(cluster, e.leases.Renew), unlessSuperseded(cluster, e.leases.TryRenew),
	})
	e.renewals.cutOff = func() bool { return n.replica.Status().CutOff() }
	e.remainders = e.newLeaseBatcher(leaseRoute{n, callRemaining, e.leases.Remaining, nil})
	return e
}

// unlessSuperseded makes the leader refuse renewals once a standby has taken over. The member that forwards them checks
// that too, but may be behind.
func unlessSuperseded(cluster leader.Cluster, renew leaseFunc) leaseFunc {
	return func(ctx context.Context, ids []state.LeaseID) ([]int64, error) {
		ttls, err := renew(ctx, ids)
		if state.Superseded(cluster.View()) {
			return nil, state.ErrSuperseded
		}
		return ttls, err
	}
}

// afterOutage reports whether this leader's term follows a restart, or more time without a leader than
// elections take. Raft starts an election after at most two election timeouts, and the third allows for a second one.
func (e *expiry) afterOutage() bool {
	leaderless := time.Duration(e.replica.TicksWithoutLeader()) * e.tick
	return leaderless == 0 || leaderless > 3*e.electionTimeout
}

// checkpointLeases stores the elapsed time of leases before this member hands leadership over. The time limit
// leaves a server that is shutting down enough for the hand-over itself.
func (e *expiry) checkpointLeases(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
	defer cancel()
	e.leases.Checkpoint(ctx)
}

func (e *expiry) newLeaseBatcher(route leaseRoute) *leaseBatcher {
	return &leaseBatcher{
		send: route.callLeader, handle: route.handle, leader: func() uint64 { return e.replica.Status().Leader },
		tick: e.tick, overdue: e.electionTimeout,
		wake: make(chan struct{}, 1),
	}
}

// leaseRoute routes one kind of request about leases to the leader.
type leaseRoute struct {
	node    *node
	method  string    // peer method to call if another member leads
	local   leaseFunc // serves the request if this member leads
	partial leaseFunc // like local, but may return leader.Undecided; may be nil
}

// callLeader sends one request to the current leader.
func (b leaseRoute) callLeader(ctx context.Context, ids []state.LeaseID) ([]int64, error) {
	s := b.node.replica.Status()
	switch {
	case s.Leader == 0:
		return nil, fault.NoLeader
	case s.Role == replica.Leader && b.partial != nil:
		return b.partial(ctx, ids)
	case s.Role == replica.Leader:
		return b.local(ctx, ids)
	case b.node.peers == nil:
		return nil, fault.NotLeader
	}
	request := make([]byte, 0, 8*len(ids)+1)
	for _, id := range ids {
		request = binary.BigEndian.AppendUint64(request, uint64(id))
	}
	response, err := b.call(ctx, s.Leader, request)
	if err != nil {
		return nil, err
	}
	if len(response) != len(request) {
		return nil, fault.Malformed
	}
	seconds := make([]int64, len(ids))
	for i := range seconds {
		seconds[i] = int64(binary.BigEndian.Uint64(response[8*i:]))
	}
	return seconds, nil
}

// call asks for partial results if the method and the leader's version have them.
func (b leaseRoute) call(ctx context.Context, to uint64, request []byte) ([]byte, error) {
	if b.partial != nil {
		response, err := b.node.peers.Call(ctx, to, b.method, append(request, partialResults))
		if fault.Of(err) != fault.Malformed {
			return response, err
		}
	}
	return b.node.peers.Call(ctx, to, b.method, request)
}

// handle answers the request of another member's batcher.
func (b leaseRoute) handle(ctx context.Context, _ uint64, request []byte) ([]byte, error) {
	local := b.local
	if n := len(request); n%8 == 1 && request[n-1] == partialResults && b.partial != nil {
		local, request = b.partial, request[:n-1]
	}
	if len(request)%8 != 0 {
		return nil, fault.Malformed
	}
	ids := make([]state.LeaseID, len(request)/8)
	for i := range ids {
		ids[i] = state.LeaseID(binary.BigEndian.Uint64(request[8*i:]))
	}
	if b.node.witness {
		return nil, fault.NotLeader // a witness leads only briefly, and the caller retries
	}
	seconds, err := local(ctx, ids)
	response := make([]byte, 0, len(request))
	for _, n := range seconds {
		response = binary.BigEndian.AppendUint64(response, uint64(n))
	}
	return response, err
}
