package failover

import (
	"context"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/base/wake"
)

const (
	// idleInterval replaces probeInterval at an only endpoint while nothing but streams and long polls is pending.
	idleInterval = 2 * time.Second

	// headStart is how much longer than a working endpoint a suspected one may take, beside the round trips.
	headStart = 20 * time.Millisecond
)

// suspectLocked has an endpoint probed even if no call is pending there, since a new connection may reach a working member.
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
		busy, early := len(e.pending) > 0 || e.suspected, time.Until(p.nextProbeLocked(e))
		e.monitored, e.suspected = busy, false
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
			e.abandonLocked(func(c *call) bool { return !c.needsNoLeader || e.probed.state == silent })
			p.mu.Unlock()
		case failed != nil:
			p.considerSpare(e, failed)
			wait += p.budget.Spend(p.budget.Clients().Slack()) // no endpoint works, so all clients are searching
		}
	}
}

// nextProbeLocked returns when an endpoint has to be probed, unless a heartbeat shows before then that it works.
func (p *Pool) nextProbeLocked(e *Endpoint) time.Time {
	if e.suspected || e.probed.state != working {
		return time.Time{}
	}
	fleet, passed := p.budget.Clients(), e.probed.passed
	idle := probeInterval + fleet.Slack()
	if len(p.mu.endpoints) == 1 {
		idle = max(idle, idleInterval)
	}
	// A call that has waited this long at a working member is a long poll, or is slow because the member is.
	longWait := probeTimeout
	if fleet.IsLarge() {
		longWait = idleInterval
	}
	var next time.Time
	for c := range e.pending {
		interval := idle
		if time.Since(c.waiting) < longWait && c.slack == 0 {
			interval = probeInterval
		}
		due := passed.Add(interval)
		// A new call gets time to end.
		if earliest := c.assigned.Add(probeDelay + c.slack/2); due.Before(earliest) {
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
	own, limit := p.refreshLocked(e), e.overdueLocked()
	p.mu.Unlock()
	if own.passesWithin(ctx, limit) {
		return nil, false
	}

	p.mu.Lock()
	receiving := !own.ended() && e.silenceLocked() < limit // the probe is queued behind other traffic
	if !own.ended() && !receiving {
		e.probed.state = silent
	} else if receiving && e.probed.state == silent {
		e.probed.state = working
	}
	p.mu.Unlock()
	if receiving {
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

// silenceLocked returns the time since anything has arrived on the connection that carries the probes.
func (e *Endpoint) silenceLocked() time.Duration {
	if e.link != nil && e.link.ready() {
		if s := e.link.socket.Load(); s != nil {
			return s.silence()
		}
	}
	return time.Since(e.heard)
}

// stillFails probes an endpoint again after a probe has passed by another route. An election may just have ended, or
// the client itself may have been slow.
func (p *Pool) stillFails(ctx context.Context, e *Endpoint, other *probe) bool {
	p.mu.Lock()
	own := p.probeLocked(e)
	p.mu.Unlock()
	return !own.passesWithin(ctx, time.Since(own.began)+headStart+roundTrips*min(other.took, roundTripMax))
}

// findWorking probes the endpoints other than e, and returns the first probe that passes. It returns nil if none does
// in time, or if the probe of e passes after all.
func (p *Pool) findWorking(ctx context.Context, e *Endpoint, own *probe) *probe {
	var others []*probe
	p.mu.Lock()
	for _, other := range p.mu.endpoints {
		if other != e && other.healthyLocked() {
			others = append(others, p.probeLocked(other))
		}
	}
	p.mu.Unlock()
	for limit := time.After(roundTripMax); ; {
		p.mu.Lock()
		probed := p.mu.position.probed.Next()
		found := slices.IndexFunc(others, (*probe).passed)
		running := slices.ContainsFunc(others, func(r *probe) bool { return !r.ended() })
		p.mu.Unlock()
		switch {
		case own.passed():
			return nil
		case found >= 0:
			return others[found]
		case !running:
			return nil
		}
		select {
		case <-probed:
		case <-limit:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}
