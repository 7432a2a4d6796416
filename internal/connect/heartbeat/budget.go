package heartbeat

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/protocol/pace"
	"github.com/kvorum/kvorum/internal/system/pause"
)

const (
	// burst is the number of repetitions that a client may make at once, which is enough to leave a failed member.
	burst = 3

	// DelayMax limits the delay of a repetition, so that a client recovers within a minute however much it has to repeat.
	DelayMax = 30 * time.Second
)

// A Budget spaces out the requests that one client makes only because others were late or have failed: repetitions, copies,
// spare connections and reloads. All clients make them at the same time, and when the cluster can least afford them.
//
// It is a token bucket that gains one token in two intervals of heartbeats. A client in trouble therefore adds less than an
// idle one costs, except for what its leases need, and the member sets the rate of both. A timely heartbeat refills the bucket.
//
// The zero value is ready for use, and a nil Budget delays nothing. It is safe for concurrent use.
type Budget struct {
	offer atomic.Pointer[heartbeatpb.Offer]

	mu    sync.Mutex
	spent time.Time // the time up to which the tokens are used
}

// Observe records the pace that a server has reported. The caller must not change it afterwards.
func (b *Budget) Observe(o *heartbeatpb.Offer) { b.offer.Store(o) }

// Offer returns the last argument of Observe, or nil.
func (b *Budget) Offer() *heartbeatpb.Offer {
	if b == nil {
		return nil
	}
	return b.offer.Load()
}

// Interval returns the interval that a server has reported last.
func (b *Budget) Interval() pace.Interval { return pace.IntervalOf(b.Offer()) }

// Refill records that a heartbeat was confirmed in time.
func (b *Budget) Refill() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.spent = time.Time{}
}

// Spend charges one repetition, and returns its delay, which is at most limit. An urgent repetition, such as a renewal, has
// a short limit. It is charged all the same, and so delays those that can wait.
func (b *Budget) Spend(limit time.Duration) time.Duration {
	spacing := 2 * b.Interval().Duration()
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

// Paid returns the time at which the budget has recovered from all that was spent. It may be in the past.
func (b *Budget) Paid() time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.spent
}

// Wait pauses for the result of Spend, and reports whether ctx is still active.
func (b *Budget) Wait(ctx context.Context, limit time.Duration) bool {
	if delay := b.Spend(limit); delay > 0 {
		return pause.For(ctx, delay)
	}
	return ctx.Err() == nil
}
