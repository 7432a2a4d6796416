package heartbeat

import (
	"math/rand/v2"
	"time"
)

// To its clients, an overloaded cluster looks as if all members were frozen or had no leader. The simple design lets each view
// and holding retry within the budget. But their retries are all urgent, and each tries every member. A client then sends many
// times as much as an idle one, which is enough to sustain the overload.
//
// So a client of a large fleet suspends its background calls while it knows no member that works. They could not succeed, and
// the leader does not count an outage against leases. The client's pending heartbeat and health checks tell it when the outage
// ends. The calls resume after a random delay, during which that heartbeat usually makes them unnecessary.

// briefOutage is the longest outage after which calls resume at once. It covers an election, or a move to another member.
const briefOutage = 2 * time.Second

type suspension struct {
	since   time.Time     // zero unless the client knows no member that works
	resumed chan struct{} // closed when the calls may continue; nil if they are not suspended
}

// Suspend records that the client knows no member that works. It has no effect in a small fleet.
func (b *Budget) Suspend() {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := &b.suspension
	// Calls that are about to resume do so, or one failed member could hold them back from the others forever.
	if b.clients.IsLarge() && s.resumed == nil {
		s.since, s.resumed = time.Now(), make(chan struct{})
	}
}

// Resume records that a member works. Suspended calls continue within limit.
func (b *Budget) Resume(limit time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := &b.suspension
	if s.since.IsZero() {
		return
	}
	limit = min(limit, time.Since(s.since)-briefOutage)
	s.since = time.Time{}
	if limit <= 0 {
		s.end()
		return
	}
	time.AfterFunc(limit-rand.N(limit)*3/4, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		s.end()
	})
}

func (s *suspension) end() {
	close(s.resumed)
	s.resumed = nil
}

// Suspension returns nil unless background calls are suspended. Otherwise the channel is closed when they may continue.
func (b *Budget) Suspension() <-chan struct{} {
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.suspension.resumed
}
