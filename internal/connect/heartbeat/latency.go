package heartbeat

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/base/wake"
)

// A change or a round of a rollout makes every machine read or report. The simple design spreads that work over a fixed time.
// But any such time is too long for large members, or too short for small ones. Their queues then grow until heartbeats are
// late, and the clients' search for a better member completes the overload.
//
// So deferred work begins only directly after a heartbeat that was prompt. That measurement costs no request, and is never
// outdated. As soon as a queue forms at a member, no client adds to it.
//
// A queue can still form for other reasons. A late heartbeat then looks like a failed member, and each check or separate
// renewal costs that member several times as much as a heartbeat. So a client that has just seen a late response waits longer
// for the next one before it asks in another way.

const (
	// A client accepts a delay of its heartbeat up to this fraction of the time that its work has waited. So work proceeds at a
	// member that is always a little slow, but is not forced on one that is overloaded.
	toleranceDivisor = 100

	// deferMax limits the wait of a client that gets no responses to heartbeats, but may be able to write.
	deferMax = 3 * time.Minute

	// spreadMax limits the random delay between two looks at the heartbeats, which doubles while they are slow.
	spreadMax = 12 * time.Second

	// turnLength is how long further work counts as a part of that which has just been deferred.
	turnLength = time.Second

	// A client waits longer for its member by this multiple of the member's last delay, and at most by allowanceMax.
	allowanceFactor, allowanceMax = 4, 20 * time.Second

	// fastestDrift lets a client get used to a more distant member.
	fastestDrift = 5 * time.Millisecond
)

// latency is what the heartbeats of a client have shown about its member.
type latency struct {
	fastest  time.Duration // the round trip to an idle member; 0 before the first heartbeat
	delay    time.Duration // how long the last heartbeat has waited in queues; 0 if it was prompt
	measured wake.Notifier
}

// Responded records the time that a heartbeat, or the read that replaces it, has taken.
func (b *Budget) Responded(took time.Duration) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	l := &b.latency
	if l.fastest == 0 {
		l.fastest = promptMax
	}
	l.fastest = max(min(l.fastest+fastestDrift, took), time.Nanosecond)
	l.delay = max(took-l.fastest-b.clients.Gather()-promptMax, 0)
	l.measured.Broadcast()
}

// Allowance returns how much longer than usual a client of a large fleet waits for its member, because that is slow.
func (b *Budget) Allowance() time.Duration {
	if !b.Clients().IsLarge() {
		return 0
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return min(allowanceFactor*b.latency.delay, allowanceMax)
}

// A Cost is the number of requests that the members execute for some work.
type Cost int

// The costs of requests. Each of the usual three members executes a write.
const (
	ReadCost  Cost = 1
	WriteCost Cost = 3
)

// Defer delays work that all machines of a large fleet have after the same event, until the member has time for it or ctx ends.
//
// Heartbeats are slow only once a member is saturated, and it may then stall for long enough to cause an election. So the
// first delay grows with the cost and the fleet, up to DelayMax. Below that limit, the fleet keeps the rate of
// pace.Clients.Spacing.
func (b *Budget) Defer(ctx context.Context, cost Cost) {
	spacing := b.Clients().Spacing()
	if spacing == 0 || b.hasTurn() {
		return
	}
	limited, cancel := context.WithTimeout(ctx, deferMax-rand.N(deferMax/2))
	defer cancel()
	spread := min(time.Duration(cost)*spacing, DelayMax)
	later := pause.Backoff{Min: min(2*spread, spreadMax), Max: spreadMax}
	for began := time.Now(); pause.For(limited, rand.N(spread)); spread = later.Next() {
		if b.isNextPrompt(limited, time.Since(began)/toleranceDivisor) {
			break
		}
	}
	if ctx.Err() == nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.resumed = time.Now()
	}
}

func (b *Budget) hasTurn() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Since(b.resumed) < turnLength
}

// isNextPrompt waits for the response to a heartbeat, and reports whether its delay is tolerable.
func (b *Budget) isNextPrompt(ctx context.Context, tolerance time.Duration) bool {
	b.mu.Lock()
	measured := b.latency.measured.Next()
	b.mu.Unlock()
	select {
	case <-measured:
	case <-ctx.Done():
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.latency.delay <= tolerance
}
