package failover

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/base/pause"
)

type backgroundKey struct{}

// Background returns a context for gRPC calls that a client makes on its own, such as reports and reloads. All clients make them
// at the same time, and no caller waits for them. So they go to a member that has responded recently, and leave it no sooner
// than an idle client would.
func Background(ctx context.Context) context.Context {
	return context.WithValue(ctx, backgroundKey{}, true)
}

func isBackground(ctx context.Context) bool { return ctx.Value(backgroundKey{}) != nil }

// awaitMember holds a background call back while no member works, for at most the time by which its timeout is extended.
//
// The call could not succeed, and the leader does not count an outage against leases. But the calls of all clients would
// queue in front of the heartbeats when the members return. The pending heartbeat usually makes the call unnecessary, so it
// gets a head start.
func (p *Pool) awaitMember(ctx context.Context) {
	if !isBackground(ctx) || !p.isOut() {
		return
	}
	began := time.Now()
	held, cancel := context.WithTimeout(ctx, p.budget.Interval().Patience())
	defer cancel()
	for held.Err() == nil && p.isOut() {
		p.awaitProbes(held, probeInterval, p.worksLocked)
	}
	limit := min(time.Since(began)/2, p.timing().slack)
	pause.For(ctx, limit-rand.N(limit/2+1))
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
	if len(idle) > 0 && time.Since(probed(idle[len(idle)-1])) >= max(p.budget.Interval().Duration()/2, probeInterval) {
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
