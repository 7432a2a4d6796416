package failover

import (
	"time"

	"github.com/kvorum/kvorum/internal/base/wake"
)

// An HTTP/2 balancer without health checks keeps sending some calls to a failed member. The pool learns that from its
// probes, and then repeats the calls that are overdue whenever a probe passes.
//
// That alone takes about a second for each lost call. It is too slow for an operation that consists of several calls and
// has one deadline, such as the heartbeat of a service, which might fail again and again. So while an endpoint is known
// to lose calls, each new call also gets a short time limit. A read or a renewal is then abandoned and repeated. A write
// continues, and gets its copies earlier (copy.go).

// lostBase is the time that a working member may take to respond, beside the round trips, while a balancer loses calls. A
// heartbeat has up to five calls and 2.5 s by default, which is enough if each of them is lost twice.
const lostBase = 200 * time.Millisecond

// losesCallsLocked reports whether a balancer has recently sent a health check to a failed member.
func (e *Endpoint) losesCallsLocked() bool { return time.Since(e.probed.lost) < probeTimeout }

// repeatLostLocked abandons the calls whose response is overdue. A call may only be slow, so each repetition gets more
// time. An HTTP request may be a long poll, so it moves only with each further check that is lost.
func (p *Pool) repeatLostLocked(e *Endpoint, r *probe) {
	found := false
	e.abandonLocked(func(c *call) bool {
		limit := e.overdueLocked() * time.Duration(2+len(c.tried)) / 2
		lost := !c.waiting.IsZero() && time.Since(c.waiting) >= limit && (c.conn != nil || r.overtook)
		found = found || lost
		return lost
	})
	if !found {
		return
	}
	// A balancer that takes its members in turn could send each repetition to the failed one again, if the same number of
	// checks came between them.
	e.probed.repetitions++
	if e.probed.repetitions%2 == 1 {
		time.AfterFunc(probeDelay, p.startProbeLocked(pin{endpoint: e}).cancel)
	}
}

// lostDelayLocked returns how long a call waits before it is regarded as lost, or false unless the endpoint loses calls.
func (e *Endpoint) lostDelayLocked() (time.Duration, bool) {
	return lostBase + roundTrips*e.probed.roundTrip, e.losesCallsLocked()
}

// awaitResponseLocked records that a call waits for a response from now on. If the call may be lost, it is abandoned
// early, provided that the last probe has passed (F2). A call may only be slow, so the limit doubles for each repetition.
func (p *Pool) awaitResponseLocked(c *call) {
	since, e := time.Now(), c.endpoint
	c.waiting = since
	if e == nil {
		return
	}
	wake.Up(e.wake)
	if !c.prompt || c.abandon == nil {
		return
	}
	if delay, loses := e.lostDelayLocked(); loses {
		time.AfterFunc(delay<<len(c.tried), func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			if _, pending := e.pending[c]; pending && c.waiting.Equal(since) && e.probed.state == working {
				c.abandon(ErrAbandoned)
			}
		})
	}
}

// firstCopyDelay returns how long an attempt of a write waits before its first copy.
func (p *Pool) firstCopyDelay() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.mu.endpoints {
		if delay, loses := e.lostDelayLocked(); loses {
			return min(delay, copyDelay)
		}
	}
	return copyDelay
}
