package failover

import (
	"context"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/base/wake"
	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/rules/pace"
)

// situation is what the times of a pool depend on.
type situation struct {
	fleet     pace.Clients
	endpoints int
	period    time.Duration // the shortest time between two renewals of a lease, at most a third of its TTL; 0 without leases
	allowance time.Duration // see heartbeat.Budget.Allowance
	age       time.Duration // of the pool
	suspended bool          // see heartbeat.Budget.Suspend
	hasHeard  bool          // an endpoint has responded
}

// timing is all that a pool does differently in a large fleet, with one endpoint, or at its start.
type timing struct {
	slack    time.Duration // how much more patient than an application's call one in the background is
	fresh    time.Duration // how long a response shows that an endpoint is alive
	idle     time.Duration // the interval of probes while only streams, long polls and background calls are pending
	longWait time.Duration // a call that has waited this long at a working member is a long poll, or is slow because the member is
	recheck  time.Duration // added to the time after which a probe sends its second health check
	reuse    time.Duration // how long the pool uses a position or a survey, beyond the time in a small fleet

	resumption time.Duration // the longest delay of suspended calls after an outage
	waitsAtAll bool          // one health check waits at each endpoint for the end of an outage, and is not repeated

	firstSpare         time.Duration // how long the probes of all endpoints must have failed before a spare connection is opened
	opensSpares        bool
	copiesAfterRefusal bool // see evidence.callLimit
}

const (
	idleInterval = 2 * time.Second // of the probes at an only endpoint, which streams can hardly leave
	newcomerTime = time.Minute
)

// stall returns the part of pace.Clients.Stall that a client can afford to wait.
func (s situation) stall() time.Duration {
	switch {
	case s.endpoints == 1: // it needs that time for spare connections
		return 0
	case s.period > 0: // a second and a sixth of the TTL remain for the probe and a renewal
		return min(s.fleet.Stall(), max(s.period-time.Second, 0))
	}
	return s.fleet.Stall()
}

func timingOf(s situation) timing {
	t := timing{slack: s.fleet.Slack(), reuse: s.fleet.Slack(), longWait: probeTimeout, opensSpares: true}
	t.resumption, t.waitsAtAll = t.slack, s.suspended && s.endpoints > 1 // an only endpoint may lead to another member each time
	if s.period > 0 {
		t.resumption = min(t.resumption, s.period)
		// The slack ends when half of a TTL has passed, which leaves time to renew the lease at another member.
		t.slack = min(t.slack, max(s.period*3/2-probeInterval, 0))
	}
	t.slack += max(s.stall(), s.allowance) // a member that has just been slow is more likely to be busy than to have failed
	t.firstSpare = spareDelay + s.allowance
	t.fresh, t.idle = time.Second+t.slack, probeInterval+t.slack
	if s.fleet.IsLarge() {
		t.longWait = idleInterval
	}
	switch {
	case s.endpoints == 1:
		// In a large fleet, a refusal often means an election under overload, which copies would prolong.
		t.idle, t.copiesAfterRefusal = max(t.idle, idleInterval), !s.fleet.IsLarge()
		t.firstSpare -= min(s.fleet.Slack(), spareDelay/2) // the slack has used up the time that is left for its only remedy
	case !s.hasHeard && s.age < newcomerTime:
		// The members are more likely to be busy with other new clients than to have failed together. A newcomer does not
		// know the size of the fleet, so its budget would not restrain it. It waits for its first requests and connections.
		t.recheck, t.opensSpares = probeTimeout, false
	default:
		t.recheck = s.fleet.Slack() + s.allowance // the other endpoints are a better remedy
	}
	return t
}

// slackOf returns the additional patience of a call.
func (t timing) slackOf(c *call) time.Duration {
	if c.background {
		return t.slack
	}
	return 0
}

func (p *Pool) timing() timing {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.timingLocked()
}

func (p *Pool) timingLocked() timing {
	return timingOf(situation{
		fleet: p.budget.Clients(), endpoints: len(p.mu.endpoints), period: p.mu.period, age: time.Since(p.created),
		allowance: p.budget.Allowance(), suspended: p.budget.Suspension() != nil,
		hasHeard: slices.ContainsFunc(p.mu.endpoints, func(e *Endpoint) bool { return !e.heard.IsZero() }),
	})
}

// FollowHoldings shortens the pool's times as far as the leases of its client need that, until ctx ends. An owner removes its
// holding while it renews the lease itself, which is when the times matter most. So a period is remembered for a while.
func (p *Pool) FollowHoldings(ctx context.Context, holdings *heartbeat.Holdings) {
	const memory = time.Minute
	for seen := (time.Time{}); ctx.Err() == nil; {
		period, added := holdings.Period()
		p.mu.Lock()
		if period <= p.mu.period || time.Since(seen) > memory {
			p.mu.period, seen = min(period, time.Hour), time.Now()
		}
		for _, e := range p.mu.endpoints {
			wake.Up(e.wake)
		}
		p.mu.Unlock()
		select {
		case <-added:
		case <-time.After(memory / 2):
		case <-ctx.Done():
		}
	}
}
