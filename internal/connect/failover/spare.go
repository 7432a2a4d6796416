package failover

import (
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
)

// One address may lead to several members, through a balancer or a name with several addresses. If the connection to it ends at a
// frozen member, gRPC sees no error and keeps that connection. Closing it after each failed probe would not do either: during an
// election all probes fail, and all clients would lose their streams and reconnect. So the pool opens a second connection, the spare,
// beside the first. It moves the calls only if the spare passes a probe and the first connection then still fails one (F2).

// A failed endpoint gets its first spare connection after spareDelay, which outlasts most elections. The pause doubles
// after each one that fails, so that clients do not flood a cluster without a quorum with handshakes.
const (
	spareDelay    = time.Second
	sparePauseMin = spareDelay / 4
	sparePauseMax = 4 * time.Second
)

// spareRecord schedules the spare connections of an endpoint.
type spareRecord struct {
	due    time.Time // zero while the endpoint passes its probes
	pauses pause.Backoff
	trying bool // a goroutine runs Pool.trySpare
}

// considerSpare is called while an endpoint fails a probe and no other endpoint passes one.
func (p *Pool) considerSpare(e *Endpoint, failed *probe) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if e.probe.passed() { // a spare connection has just replaced the failed one
		return
	}
	s, t := &e.spare, p.timingLocked()
	if len(p.mu.endpoints) > 1 && time.Since(p.mu.spared) < p.budget.Interval().Patience() {
		return // the cluster is more likely to be at fault than the connections to all its members
	}
	if s.due.IsZero() {
		s.due = failed.began.Add(t.firstSpare)
		if len(p.mu.endpoints) > 1 && e.refused { // its connection works, and an election is likely
			s.due = s.due.Add(p.budget.Interval().Patience())
		}
		s.pauses = pause.Backoff{Min: sparePauseMin, Max: sparePauseMax}
	}
	if s.trying || !t.opensSpares || time.Now().Before(s.due) || e.link == nil || p.mu.conn == nil {
		return
	}
	for c := range e.pending {
		if c.request != nil && time.Since(c.waiting) < c.request.uploadTime() {
			return // the probe may be queued behind it
		}
	}
	s.trying, p.mu.spared = true, time.Now()
	rest := s.pauses.Next()
	// The budget may delay a spare connection by up to delayMax. The first is not delayed, since a lease may depend on it.
	delayMax := 8 * (rest - sparePauseMin)
	if failed.isRunning() && rest < sparePauseMax {
		delayMax = 0 // nor are the next three at a silent endpoint, since a balancer may choose the frozen member again
	}
	current, limit := e.link, e.probeLimit()+min(rest, spareDelay)
	p.running.Go(func() {
		p.budget.Wait(p.ctx, delayMax)
		began := time.Now()
		p.mu.Lock()
		hasRecovered := s.due.IsZero()
		p.mu.Unlock()
		if !hasRecovered {
			p.trySpare(e, current, limit)
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		s.trying = false
		wasSilent := time.Since(began) >= limit // that wait replaces the pause, since a balancer may soon choose another member
		if !s.due.IsZero() && !wasSilent {
			s.due = time.Now().Add(rest)
		}
	})
}

// trySpare replaces the link of an endpoint if a new one passes a probe within limit, and the old one still fails (F2).
func (p *Pool) trySpare(e *Endpoint, current *link, limit time.Duration) {
	spare := current.openSpare()
	if spare == nil {
		return
	}
	p.mu.Lock()
	r := p.startProbeLocked(pin{e, spare})
	p.mu.Unlock()
	defer r.cancel()
	passed := r.passesWithin(p.ctx, limit)
	if !spare.settle(passed && p.stillFails(p.ctx, e, r)) || !passed {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	e.probe.cancel()
	e.probe = r
	p.recordLocked(e, r)
	e.useLinkLocked(spare)
}

// useLinkLocked records the current link of an endpoint. If a spare one has replaced its predecessor, the endpoint's other
// connections probably lead to the failed member too, so their calls move. After a planned replacement, only streams move.
// Requests finish where they are, since interrupting one could lose its response, such as the claim of a job's last attempt.
func (e *Endpoint) useLinkLocked(l *link) {
	if e.link == l {
		return
	}
	e.link = l
	switch {
	case l.planned.Load():
		e.abandonLocked(func(c *call) bool { return c.link != nil && c.link != l && c.request == nil })
	case l.wasSpare:
		e.staleHTTP = true
		e.abandonLocked(func(c *call) bool { return c.link != l })
	}
}
