package heartbeat

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/rules/pace"
)

const (
	// burst is the number of repetitions that a client may make at once, which is enough to leave a failed member.
	burst = 3

	// DelayMax limits the delay of a repetition, so that a client recovers within a minute however much it has to repeat.
	DelayMax = 30 * time.Second

	// A small request that takes longer than promptMax shows that its member is busy.
	promptMax   = 100 * time.Millisecond
	yieldFactor = 16

	// yieldSpacings limits that pause, so that the last clients do not sleep on at a member that has become idle.
	yieldSpacings = 6

	// sizeMemory is how long a report of a large fleet outweighs smaller ones. A member that has just started has few
	// clients, although all of them are about to return.
	sizeMemory = time.Minute
)

// A Budget spaces out the requests that one client makes only because others were late or have failed: repetitions, copies,
// spare connections and reloads. All clients make them at the same time, and when the cluster can least afford them. So the
// budget of each client shrinks as the fleet grows, and the delays are random.
//
// The zero value is ready for use, and a nil Budget delays nothing. It is safe for concurrent use.
type Budget struct {
	mu       sync.Mutex
	turn     chan struct{} // capacity 1: held during Admit; nil before the first call of Observe
	clients  pace.Clients
	reported time.Time // when clients was set
	spent    time.Time // the time up to which the budget is used

	suspension suspension
	latency    latency
	resumed    time.Time // when Defer has last returned
}

// Observe records the number of clients that a server has reported.
func (b *Budget) Observe(n pace.Clients) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.turn == nil {
		b.turn = make(chan struct{}, 1)
	}
	if now := time.Now(); n >= b.clients || now.Sub(b.reported) > sizeMemory {
		b.clients, b.reported = n, now
	}
}

// Clients returns the size of the fleet.
func (b *Budget) Clients() pace.Clients {
	if b == nil {
		return 0
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.clients
}

// Spend charges one repetition, and returns its delay, which is at most limit. An urgent repetition, such as a renewal, has
// a short limit. It is charged all the same, and so delays those that can wait.
func (b *Budget) Spend(limit time.Duration) time.Duration {
	spacing := b.Clients().Spacing()
	if spacing == 0 {
		return 0
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	debt := min(max(b.spent.Sub(now), -burst*spacing)+spacing, DelayMax)
	b.spent = now.Add(debt)
	delay := min(max(debt, 0), limit)
	return delay - rand.N(delay/2+1)
}

// Wait pauses for the result of Spend, and reports whether ctx is still active.
func (b *Budget) Wait(ctx context.Context, limit time.Duration) bool {
	if delay := b.Spend(limit); delay > 0 {
		return pause.For(ctx, delay)
	}
	return ctx.Err() == nil
}

// Yield pauses work that can wait, after its first request has taken some time.
//
// Loads and new registrations are most of the work of a fleet that starts or recovers. Sent at once, they would queue in front
// of the renewals of the clients that already run, whose leases would then expire. So in a large fleet, they pause for a
// multiple of the time by which the member was late. The slower a member is, the fewer of them it gets.
func (b *Budget) Yield(ctx context.Context, took time.Duration) {
	if limit := min(yieldFactor*(took-promptMax), yieldSpacings*b.Clients().Spacing(), DelayMax); limit > 0 {
		pause.For(ctx, rand.N(limit))
	}
}

// Admit makes the first request of a load or reload, which must be small, and yields. In a large fleet, a client admits one
// load at a time.
func (b *Budget) Admit(ctx context.Context, request func() error) error {
	if b.Clients().IsLarge() {
		select {
		case b.turn <- struct{}{}:
			defer func() { <-b.turn }()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	began := time.Now()
	if err := request(); err != nil {
		return err
	}
	b.Yield(ctx, time.Since(began))
	return ctx.Err()
}

// Stagger returns a random delay of at most limit, for a request that all clients make after the same event.
func (b *Budget) Stagger(limit time.Duration) time.Duration {
	return rand.N(min(2*b.Clients().Spacing(), limit) + 1)
}
