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
	evidence
	pending   map[*call]struct{}
	monitored bool        // a goroutine runs Pool.monitor
	examined  time.Time   // when Pool.examine last began
	suspected bool        // the monitor probes it even if no call is pending
	probe     *probe      // the latest; may be nil
	spare     spareRecord // see spare.go
	link      *link       // the gRPC connection that was last used; may be nil
	staleHTTP bool        // its idle HTTP connections are older than the replacement of a link
	reply     reply       // to the last survey, or to a probe since
	outsider  uint64      // its fingerprint, if the pool has to reject requests for it; see survey.go
	memberID  uint64      // according to the proxy's check; 0 if it is unknown
}

func newEndpoint(address string) *Endpoint {
	return &Endpoint{Address: address, wake: make(chan struct{}, 1), pending: map[*call]struct{}{}}
}

func (p *Pool) stateLocked(e *Endpoint) state {
	now := time.Now()
	silence := now.Sub(e.heard)
	if e.link != nil && e.link.ready.Load() {
		if s := e.link.socket.Load(); s != nil {
			silence = s.silence(now)
		}
	}
	return judge(&e.evidence, p.timingLocked(), silence, p.mu.position.History, now)
}

// recordTimeoutLocked records a call that has reached its deadline. If that happens at more than half of the endpoints, the
// cluster has no quorum, and timeouts do not identify a faulty member. So the oldest is then forgotten.
func (p *Pool) recordTimeoutLocked(e *Endpoint) {
	e.timedOut = time.Now()
	marked := slices.DeleteFunc(slices.Clone(p.mu.endpoints), func(e *Endpoint) bool { return e.timedOut.IsZero() })
	if len(marked) > len(p.mu.endpoints)/2 {
		slices.MinFunc(marked, func(a, b *Endpoint) int { return a.timedOut.Compare(b.timedOut) }).timedOut = time.Time{}
	}
}

// abandonLocked ends the calls at an endpoint that match, as far as they are safe to repeat (F1).
func (e *Endpoint) abandonLocked(match func(*call) bool) {
	for c := range e.pending {
		if c.abandon != nil && c.isRepeatableLocked() && match(c) {
			c.abandon(ErrAbandoned)
		}
	}
}
