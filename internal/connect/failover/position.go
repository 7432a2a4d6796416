package failover

import (
	"context"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// A cluster remembers request IDs only for a while. A member that finds no record of an ID must know whether the write is new, or
// whether its record has been dropped. So each write carries a position that the cluster had reached before the first attempt, and the
// member rejects the write if it has dropped records after that position (docs/decisions/0030-request-ids.md).
//
// Asking for a position before each write would double its latency. Instead, the responses to probes and heartbeats report one, and the
// pool keeps the newest. An older position is always safe: at worst the first attempt is rejected, and Pool.write starts over.

const (
	positionInterval = time.Second // age from which a position is renewed in the background

	// positionAgeMax is the age from which writes wait for the renewal. A write cannot be repeated once the records after
	// its position have been dropped, which takes only seconds in a busy cluster.
	positionAgeMax = 3 * time.Second

	// unsupportedAgeMax replaces positionAgeMax if the cluster ignores IDs, where waiting rarely gains anything.
	unsupportedAgeMax = time.Minute
)

// knownPosition is the position that probes have reported for the IDs of writes.
type knownPosition struct {
	requestid.Position
	asked    time.Time // when a renewal last began
	reported time.Time // when any endpoint last reported
	required time.Time // writes wait for a report that is not older than this
}

// Position returns a recent position of the cluster. Its history ID is 0 if the cluster does not support request IDs, or
// has not responded in time.
func (p *Pool) Position(ctx context.Context) requestid.Position {
	return p.PositionWithin(ctx, verifyTimeout)
}

// PositionWithin is Position with a shorter limit on the wait.
func (p *Pool) PositionWithin(ctx context.Context, limit time.Duration) requestid.Position {
	p.mu.Lock()
	// The position of the last heartbeat suffices. If a member finds it too old, the write starts over.
	ageMax := p.timingLocked().slack
	if isBackground(ctx) {
		ageMax *= 4
	}
	isRecent := !p.mu.position.asked.IsZero() && time.Since(p.mu.position.reported) < ageMax
	if age := time.Since(p.mu.position.asked); age > positionInterval && !isRecent {
		known, leader := &p.mu.position, p.leaderLocked()
		isDoubtful := func(e *Endpoint) bool { return p.stateLocked(e) > quiet }
		known.asked = time.Now()
		tooOld := max(positionAgeMax, ageMax+positionInterval) // a busy client renews it before then
		switch {
		case age > unsupportedAgeMax, known.History != 0 && age > tooOld && time.Since(known.reported) > tooOld:
			known.required = known.asked
			p.probeAllLocked()
		case leader != nil && !slices.ContainsFunc(p.mu.endpoints, isDoubtful):
			p.probeLocked(leader) // no write waits for this, and the writes go there
		default:
			p.probeAllLocked()
		}
	}
	required := p.mu.position.required
	p.mu.Unlock()
	limit = min(limit, verifyTimeout-time.Since(required))
	if end, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(end)/4) // leave most of the time for the write
	}
	return p.awaitReport(ctx, required, limit, nil)
}

// expirePosition makes the next write wait for a new position.
func (p *Pool) expirePosition() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.position.asked, p.mu.position.Offset = time.Time{}, 0
}

// renewPosition probes all endpoints, and waits for a report from another one than failed.
func (p *Pool) renewPosition(ctx context.Context, failed *Endpoint) requestid.Position {
	now := time.Now()
	p.mu.Lock()
	p.mu.position.asked = now
	p.probeAllLocked()
	p.mu.Unlock()
	return p.awaitReport(ctx, now, verifyTimeout, failed)
}

func (p *Pool) probeAllLocked() {
	for _, e := range p.mu.endpoints {
		if p.stateLocked(e) != excluded {
			p.probeLocked(e)
		}
	}
}

// awaitReport returns the position once an endpoint that is not ignored has reported since a time, or all probes have
// ended, or after limit.
func (p *Pool) awaitReport(ctx context.Context, since time.Time, limit time.Duration, ignored *Endpoint) (known requestid.Position) {
	hasReported := func(e *Endpoint) bool { return e != ignored && !e.reported.Before(since) }
	isProbed := func(e *Endpoint) bool { return e.probe != nil && e.probe.isRunning() }
	p.awaitProbes(ctx, limit, func() bool {
		known = p.mu.position.Position
		return slices.ContainsFunc(p.mu.endpoints, hasReported) || !slices.ContainsFunc(p.mu.endpoints, isProbed)
	})
	return known
}

// reportLocked records the position in the response to a probe.
func (p *Pool) reportLocked(e *Endpoint, position requestid.Position) {
	e.lineageID, e.reported = position.History, time.Now()
	p.mu.position.reported = e.reported
	if known := &p.mu.position; position.History != known.History || position.Offset > known.Offset {
		known.Position = position
	}
}
