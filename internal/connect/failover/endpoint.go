package failover

import (
	"slices"
	"time"
)

// Endpoint is the address of a member, proxy or balancer, and what a pool has observed there.
type Endpoint struct {
	Address string // as gRPC's resolver reports it; immutable

	wake chan struct{} // capacity 1: the next probe may be due earlier

	// Protected by Pool.mu.
	pending   map[*call]struct{}
	monitored bool        // a goroutine runs Pool.monitor
	suspected bool        // the monitor probes it even if no call is pending
	probed    probeRecord // see probe.go
	checked   checkRecord // see check.go
	spare     spareRecord // see spare.go
	heard     time.Time   // when a call or probe last succeeded
	link      *link       // the gRPC connection that was last used; may be nil
	staleHTTP bool        // its idle HTTP connections are older than the replacement of a link
}

func newEndpoint(address string) *Endpoint {
	return &Endpoint{Address: address, wake: make(chan struct{}, 1)}
}

// state is a pool's judgment of an endpoint. Lower is better.
type state int

const (
	working    state = iota
	failing          // it responds, but has no leader, is catching up or is a learner
	silent           // a probe is overdue
	lastResort       // it has not passed its check, but can explain that to a caller
	excluded         // it may belong to another cluster, so it receives only pinned calls
)

func (e *Endpoint) stateLocked() state {
	switch {
	case e.checked.condition == healthy:
		return e.probed.state
	case e.checked.discovered, e.checked.condition == foreign, e.checked.condition == otherLineage:
		return excluded
	}
	return lastResort
}

// timeout records a call that reached its deadline. Its member may pass probes although its disk hangs.
type timeout struct {
	endpoint *Endpoint
	at       time.Time
}

const (
	// skipTime is how long an endpoint is avoided after a timeout.
	skipTime = 20 * time.Second

	// freshTime is how long a response counts as evidence that an endpoint is alive.
	freshTime = time.Second
)

// penaltyLocked orders the endpoints for a call. Each reason outweighs all later ones together.
func (p *Pool) penaltyLocked(e *Endpoint, c *call, now time.Time) (penalty int) {
	timedOut := func(t timeout) bool { return t.endpoint == e && now.Sub(t.at) < skipTime }
	for _, applies := range [...]bool{
		e.stateLocked() == lastResort,
		e.probed.state == silent,
		slices.Contains(c.tried, e),
		slices.Contains(c.avoid, e),
		e.probed.state == failing,
		slices.ContainsFunc(p.mu.timeouts, timedOut),
		c.history != 0 && c.history != e.probed.history,
		(c.write || c.slack > 0) && now.Sub(e.heard) > freshTime+c.slack,
	} {
		penalty *= 2
		if applies {
			penalty++
		}
	}
	return penalty
}

// abandonLocked ends the calls at an endpoint that match, as far as they are safe to repeat (F1).
func (e *Endpoint) abandonLocked(match func(*call) bool) {
	for c := range e.pending {
		repeatable := !c.write || c.recorded
		if c.abandon != nil && repeatable && match(c) {
			c.abandon(ErrAbandoned)
		}
	}
}
