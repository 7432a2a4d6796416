package failover

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// A failed probe does not show that another endpoint would be better: the cluster may be electing a leader, or be overloaded, or the
// client itself may have been paused. So the monitor of an endpoint moves its calls only after three steps (examine): the endpoint fails
// a probe, another endpoint passes one, and the first endpoint fails again. If no other endpoint passes, the calls stay, and the monitor
// tries a new connection to the same address (spare.go).
//
// An endpoint has at most one monitor (Endpoint.monitored). It starts with the first pending call, and ends when there is none (F3).

// headStart is how much longer than a working endpoint a suspected one may take, beside the round trips.
const headStart = 20 * time.Millisecond

// suspectLocked has an endpoint probed at once, even if no call is pending there.
func (p *Pool) suspectLocked(e *Endpoint) {
	e.suspected = true
	wake.Up(e.wake)
	p.monitorLocked(e)
}

func (p *Pool) monitorLocked(e *Endpoint) {
	if !e.monitored && p.mu.conn != nil {
		e.monitored = true
		p.running.Go(func() { p.monitor(e) })
	}
}

// monitor probes an endpoint for as long as calls are pending there.
func (p *Pool) monitor(e *Endpoint) {
	for wait := probeDelay; wait == 0 || pause.For(p.ctx, wait); {
		p.mu.Lock()
		if len(e.pending) > 0 && !time.Now().Before(p.nextProbeLocked(e)) {
			p.yieldLocked(e)
		}
		busy, early := len(e.pending) > 0 || e.suspected, time.Until(p.nextProbeLocked(e))
		e.monitored, e.suspected = busy, e.suspected && early > 0
		p.mu.Unlock()
		if !busy {
			return
		}
		if early > 0 {
			select {
			case <-time.After(early):
				wait = 0
			case <-e.wake:
				wait = min(early, probeDelay)
			case <-p.ctx.Done():
				return
			}
			continue
		}
		wait = probeInterval
		switch failed, leave := p.examine(p.ctx, e); {
		case leave:
			p.mu.Lock()
			p.leaveLocked(e)
			p.mu.Unlock()
		case failed != nil:
			p.mu.Lock()
			p.mu.outage = time.Now()
			slack, least := p.timingLocked().slack, p.leastSlackLocked(e)
			p.mu.Unlock()
			p.considerSpare(e, failed)
			if !failed.isRunning() {
				wait += max(least, p.budget.Spend(slack)) // no endpoint works, so all clients are searching
			}
		}
	}
}

// leastSlackLocked returns the slack that all pending calls of an endpoint have. An only endpoint has none, since the next probe
// may reach another member.
func (p *Pool) leastSlackLocked(e *Endpoint) time.Duration {
	if len(p.mu.endpoints) == 1 {
		return 0
	}
	t := p.timingLocked()
	least := t.slack
	for c := range e.pending {
		least = min(least, t.slackOf(c))
	}
	return least
}

// yieldLocked unlocks the pool for pause.Yield, unless a call of the application waits at the endpoint. In a program that saturates
// its processors, yielding would delay the failover of that call by seconds.
func (p *Pool) yieldLocked(e *Endpoint) {
	if p.leastSlackLocked(e) > 0 {
		p.mu.Unlock()
		pause.Yield()
		p.mu.Lock()
	}
}

// passesWithin is probe.passesWithin for a probe whose failure would move the calls of an endpoint.
func (p *Pool) passesWithin(ctx context.Context, e *Endpoint, r *probe, limit time.Duration) bool {
	if !r.passesWithin(ctx, limit) && r.isRunning() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.yieldLocked(e)
	}
	return r.passed()
}

// leaveLocked moves the calls of an endpoint that has failed a probe while another one works.
func (p *Pool) leaveLocked(e *Endpoint) {
	t, isSilent := p.timingLocked(), p.stateLocked(e) == silent
	e.abandonLocked(func(c *call) bool {
		// An application's call has an endpoint probed early, when it may only be slow. If all clients moved their background
		// calls for that, they would overload the other members.
		if isSilent && time.Since(e.heard) < t.slackOf(c) {
			return false
		}
		// After an outage, the members do not all recover at the same moment, and the first must not get all clients.
		if time.Since(p.mu.outage) < 2*t.slackOf(c) {
			return false
		}
		return !c.needsNoLeader || isSilent
	})
}

// nextProbeLocked returns when an endpoint has to be probed, unless a heartbeat shows before then that it works.
func (p *Pool) nextProbeLocked(e *Endpoint) time.Time {
	t := p.timingLocked()
	var next time.Time
	if !e.suspected && !e.failed {
		next = p.dueProbeLocked(e, t)
	}
	if allowed := p.allowedProbeLocked(e); next.Before(allowed) && p.leastSlackLocked(e) > 0 {
		return allowed // no call of the application waits for it
	}
	return next
}

// allowedProbeLocked returns the earliest time for a probe that only streams and background calls need. That is when the budget has
// recovered, but at most half of the shortest TTL after the last examination: until another endpoint passes a probe, a silence
// counts as an overload, and awaitMember holds back the renewals.
func (p *Pool) allowedProbeLocked(e *Endpoint) time.Time {
	paid, latest := p.budget.Paid(), e.examined.Add(p.mu.ttl/2)
	if p.mu.ttl > 0 && latest.Before(paid) {
		return latest
	}
	return paid
}

// dueProbeLocked returns when the pending calls of an endpoint need a sign that it works.
func (p *Pool) dueProbeLocked(e *Endpoint, t timing) (next time.Time) {
	for c := range e.pending {
		due := e.lastSignFor(c.assigned).Add(t.probeIntervalOf(c))
		// A new call gets time to end.
		if earliest := c.assigned.Add(probeDelay + t.slackOf(c)/2); due.Before(earliest) {
			due = earliest
		}
		if next.IsZero() || due.Before(next) {
			next = due
		}
	}
	return next
}

// examine probes an endpoint. If that fails, it returns the probe, and whether another endpoint passes one (F2).
func (p *Pool) examine(ctx context.Context, e *Endpoint) (failed *probe, leave bool) {
	p.mu.Lock()
	e.examined = time.Now()
	own, limit := p.refreshLocked(e), min(e.probeLimit(), p.timingLocked().overdueMax)
	p.mu.Unlock()
	if p.passesWithin(ctx, e, own, limit) {
		return nil, false
	}

	p.mu.Lock()
	isQueued := own.isRunning() && p.stateLocked(e) < silent // behind other traffic
	if p.leastSlackLocked(e) > 0 {
		// To an idle client, an overloaded cluster looks like a failed member. A probe costs twice as much as a heartbeat, so
		// the probes of all clients would sustain the overload. The next one waits for the budget; see allowedProbeLocked.
		p.budget.Spend(0)
		p.budget.Spend(0)
	}
	p.mu.Unlock()
	if isQueued {
		return nil, false
	}
	other := p.findWorking(ctx, e, own)
	if other == nil && !own.passed() {
		return own, false
	}
	if other == nil || !p.stillFails(ctx, e, other) {
		return nil, false
	}
	return own, true
}

// stillFails probes an endpoint again after a probe has passed by another route. An election may just have ended, or
// the client itself may have been slow.
func (p *Pool) stillFails(ctx context.Context, e *Endpoint, other *probe) bool {
	p.mu.Lock()
	own := p.probeLocked(e)
	p.mu.Unlock()
	return !p.passesWithin(ctx, e, own, time.Since(own.began)+headStart+roundTrips*min(other.took, roundTripMax))
}

// findWorking probes the endpoints other than e, and returns the first probe that passes. It returns nil if none does
// in time, or if the probe of e passes after all.
func (p *Pool) findWorking(ctx context.Context, e *Endpoint, own *probe) *probe {
	var others []*probe
	p.mu.Lock()
	isUrgent, isAsked := p.leastSlackLocked(e) < probeInterval, false
	for _, i := range rand.Perm(len(p.mu.endpoints)) {
		switch other := p.mu.endpoints[i]; {
		case other == e, !other.isHealthy():
		case !isUrgent && isAsked: // one new probe suffices unless a second member has failed
		case !isUrgent && time.Since(other.down) < p.budget.Interval().Duration(): // all clients would poll it during an election
		default:
			isAsked = other.probe == nil || other.probe.passed() // otherwise it is unlikely to pass
			others = append(others, p.probeLocked(other))
		}
	}
	p.mu.Unlock()
	p.awaitProbes(ctx, roundTripMax, func() bool {
		return own.passed() || slices.ContainsFunc(others, (*probe).passed) || !slices.ContainsFunc(others, (*probe).isRunning)
	})
	if i := slices.IndexFunc(others, (*probe).passed); i >= 0 && !own.passed() {
		return others[i]
	}
	return nil
}
