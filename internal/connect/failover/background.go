package failover

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/pace"
	"github.com/kvorum/kvorum/internal/system/pause"
)

type backgroundKey struct{}

// Background returns a context for gRPC calls that a client makes on its own, such as reports and reloads. All clients make them
// at the same time, and no caller waits for them. So they go to a member that has responded recently, and leave it no sooner
// than an idle client would.
func Background(ctx context.Context) context.Context {
	return context.WithValue(ctx, backgroundKey{}, true)
}

func isBackground(ctx context.Context) bool { return ctx.Value(backgroundKey{}) != nil }

// awaitMember holds a background call back while no member works or the cluster is overloaded, for at most the time by which
// its timeout is extended.
//
// The call could not succeed sooner than the pending heartbeat, and the leader does not count an outage against leases. But the
// calls of all clients would queue in front of the heartbeats. The pending heartbeat usually makes the call unnecessary, so it
// gets a head start.
func (p *Pool) awaitMember(ctx context.Context) {
	mustWait := func() bool { return p.isOut() || p.isCongested() }
	if !isBackground(ctx) || !mustWait() {
		return
	}
	began := time.Now()
	held, cancel := context.WithTimeout(ctx, p.budget.Interval().Patience())
	defer cancel()
	for held.Err() == nil && mustWait() {
		p.awaitProbes(held, probeInterval, func() bool { return p.worksLocked() && !p.isCongestedLocked() })
	}
	limit := min(time.Since(began)/2, p.timing().slack)
	pause.For(ctx, limit-rand.N(limit/2+1))
}

func (p *Pool) isCongested() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.isCongestedLocked()
}

// isCongestedLocked reports whether a heartbeat is missed, and nothing shows that another request would be faster. If only its
// member or its stream has failed, a later probe overtakes it. In an overload, none does.
func (p *Pool) isCongestedLocked() bool {
	sent := p.mu.heartbeat.sent
	if sent.IsZero() || p.mu.heartbeat.stream.ctx.Err() != nil || time.Since(sent) < p.budget.Interval().Timeout(cmp.Or(p.mu.ttl, pace.NoLease)) {
		return false
	}
	return !slices.ContainsFunc(p.mu.endpoints, func(e *Endpoint) bool { return e.probe != nil && e.probe.passed() && e.probe.began.After(sent) })
}

// A pendingHeartbeat is the last one that a pool has sent. It is zero once that has a response.
type pendingHeartbeat struct {
	stream *call
	sent   time.Time
}

// isOut reports whether no member works. It then probes the endpoints in rotation, two in each interval, since no call may be
// pending there.
func (p *Pool) isOut() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.worksLocked() {
		return false
	}
	probed := func(e *Endpoint) (began time.Time) {
		if e.probe != nil {
			began = e.probe.began
		}
		return began
	}
	idle := slices.DeleteFunc(slices.Clone(p.mu.endpoints), func(e *Endpoint) bool { return e.probe != nil && e.probe.isRunning() })
	slices.SortFunc(idle, func(a, b *Endpoint) int { return probed(a).Compare(probed(b)) })
	interval := p.budget.Interval().Duration()
	isElecting := len(idle) > 0 && time.Since(idle[0].down) < interval // the pending heartbeat reports the end of a short election
	if len(idle) > 0 && !isElecting && time.Since(probed(idle[len(idle)-1])) >= max(interval/2, probeInterval) {
		p.probeLocked(idle[0])
	}
	return true
}

func (p *Pool) worksLocked() bool { return !slices.ContainsFunc(p.mu.endpoints, p.showsOutageLocked) }

// showsOutageLocked reports whether an endpoint is silent or has no leader, and no other has responded meanwhile.
func (p *Pool) showsOutageLocked(e *Endpoint) bool {
	if e.down.IsZero() && p.stateLocked(e) != silent { // a standby fails its probes too, but serves reads
		return false
	}
	return !slices.ContainsFunc(p.mu.endpoints, func(other *Endpoint) bool {
		return other != e && !other.failed && other.heard.After(e.passed)
	})
}
