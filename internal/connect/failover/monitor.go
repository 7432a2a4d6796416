package failover

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/base/pause"
)

const (
	// idleInterval replaces probeInterval at an only endpoint while nothing but streams and long polls is pending.
	idleInterval = 2 * time.Second

	pollInterval = 20 * time.Millisecond // while an endpoint is compared with the others
)

// suspectLocked has an endpoint probed even if no call is pending there, since a new connection may reach a working member.
func (p *Pool) suspectLocked(e *Endpoint) {
	e.suspected = true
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
	for wait := probeDelay; pause.For(p.ctx, wait); wait = probeInterval {
		p.mu.Lock()
		busy, due := len(e.pending) > 0 || e.suspected, p.probeIsDueLocked(e)
		e.monitored, e.suspected = busy, false
		p.mu.Unlock()
		if !busy {
			return
		}
		if !due {
			continue
		}
		switch failed, leave := p.examine(p.ctx, e); {
		case leave:
			p.mu.Lock()
			e.abandonLocked(func(c *call) bool { return !c.needsNoLeader || e.probed.state == silent })
			p.mu.Unlock()
		case failed != nil:
			p.considerSpare(e, failed)
		}
	}
}

func (p *Pool) probeIsDueLocked(e *Endpoint) bool {
	last := e.probed.latest
	if len(p.mu.endpoints) > 1 || e.suspected || last == nil || !last.passed() || time.Since(last.began) >= idleInterval {
		return true
	}
	for c := range e.pending {
		if waited := time.Since(c.waiting); waited >= probeDelay && waited < probeTimeout {
			return true
		}
	}
	return false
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
	return !own.passesWithin(ctx, time.Since(own.began)+pollInterval+roundTrips*min(other.took, roundTripMax))
}

// findWorking probes the endpoints other than e, and returns the first probe that passes. It returns nil if none does
// in time, or if the probe of e passes after all.
func (p *Pool) findWorking(ctx context.Context, e *Endpoint, own *probe) (found *probe) {
	var others []*probe
	p.mu.Lock()
	for _, other := range p.mu.endpoints {
		if other != e && other.healthyLocked() {
			others = append(others, p.probeLocked(other))
		}
	}
	p.mu.Unlock()
	pause.Until(ctx, pollInterval, roundTripMax, func() bool {
		running := false
		for _, r := range others {
			if !r.ended() {
				running = true
			} else if r.ok {
				found = r
			}
		}
		return found != nil || !running || own.passed()
	})
	if own.passed() {
		return nil
	}
	return found
}
