package failover

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/protocol/pace"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// With fixed times, the probes of idle clients would grow with their number, and would overload a member just when it is slow. So a
// member tells its clients an interval, which grows with its load (package pace), and a pool stretches its times accordingly. The
// calls of the application still cause early probes, since a caller waits for them. The client's shortest lease limits the
// stretching: the pool must leave a silent member early enough to renew that lease elsewhere.

// situation is what the times of a pool depend on.
type situation struct {
	interval  pace.Interval
	ttl       time.Duration // the shortest of the client's leases; 0 without any
	endpoints int
	age       time.Duration // of the pool
	hasHeard  bool          // an endpoint has responded
}

// timing is all that a pool does differently at a longer interval, with one endpoint, or at its start.
type timing struct {
	// slack is how much later than an application's call an idle client leaves a silent member. It is also how long a pool
	// relies on what the last heartbeat has shown.
	slack time.Duration

	idle       time.Duration // the interval of probes while only streams and long polls are pending
	overdueMax time.Duration // limits evidence.probeLimit, which grows at a member that is slow before it fails
	recheck    time.Duration // added to the time after which a probe sends its second health check

	firstSpare         time.Duration // how long the probes of all endpoints must have failed before a spare connection is opened
	opensSpares        bool
	hedgesAfterRefusal bool // see evidence.callLimit
}

const (
	idleInterval = 2 * time.Second // of the probes at an only endpoint, which streams can hardly leave
	newcomerTime = time.Minute
)

func timingOf(s situation) timing {
	t := timing{firstSpare: spareDelay, opensSpares: true}
	// The probe of an idle client becomes overdue at the moment at which its heartbeat is missed.
	ttl := cmp.Or(s.ttl, pace.NoLease)
	t.slack = max(s.interval.Silence(ttl)-probeInterval-overdueBase, 0)
	t.idle = probeInterval + t.slack
	switch {
	case s.endpoints == 1:
		t.idle, t.hedgesAfterRefusal = max(t.idle, min(idleInterval, ttl/2-overdueBase)), true
		// A spare connection is the only remedy here, and the slack has already delayed the detection of the failure.
		t.firstSpare -= min(t.slack, spareDelay/2)
	case !s.hasHeard && s.age < newcomerTime:
		// The members are more likely to be busy with other new clients than to have failed together. A newcomer does not
		// know the interval, so its budget would not restrain it. It waits for its first requests and connections.
		t.recheck, t.opensSpares = probeTimeout, false
	default:
		t.recheck = s.interval.Patience() // the other endpoints are a better remedy
	}
	t.overdueMax = max(ttl/2-t.idle, overdueBase)
	return t
}

// slackOf returns the part of the slack that applies to a call.
func (t timing) slackOf(c *call) time.Duration {
	switch {
	case c.background && c.awaits == aSlot:
		return 4 * t.slack // no lease depends on it, and the probes of thousands that wait would overload the member
	case c.background && c.renews:
		return t.slack / 3 // it replaces a missed heartbeat, so only a third of the TTL is left
	case c.background:
		return t.slack
	}
	return 0
}

// probeIntervalOf returns how often a pending call needs a sign that its endpoint works.
func (t timing) probeIntervalOf(c *call) time.Duration {
	switch waited := time.Since(c.waiting); {
	case waited >= probeTimeout: // an idle stream, or a long poll
		return max(t.idle, t.slackOf(c))
	case waited >= idleInterval: // its endpoint has passed several probes, so it is a long poll or the member is slow
		return probeInterval + max(t.slack, t.slackOf(c))
	}
	return probeInterval + t.slackOf(c)
}

func (p *Pool) timing() timing {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.timingLocked()
}

func (p *Pool) timingLocked() timing {
	return timingOf(situation{
		interval: p.budget.Interval(), ttl: p.mu.ttl, endpoints: len(p.mu.endpoints), age: time.Since(p.created),
		hasHeard: slices.ContainsFunc(p.mu.endpoints, func(e *Endpoint) bool { return !e.heard.IsZero() }),
	})
}

// FollowHoldings shortens the pool's times as far as the leases of its client need that, until ctx ends. An owner removes its
// holding while it renews the lease itself, which is when the times matter most. So a TTL is remembered for a while.
func (p *Pool) FollowHoldings(ctx context.Context, holdings *heartbeat.Holdings) {
	const memory = time.Minute
	for seen := (time.Time{}); ctx.Err() == nil; {
		_, ttl, added := holdings.Shortest()
		p.mu.Lock()
		if ttl <= p.mu.ttl || time.Since(seen) > memory {
			p.mu.ttl, seen = ttl, time.Now()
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
