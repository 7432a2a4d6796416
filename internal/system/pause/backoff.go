package pause

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"
)

// The default pauses of a Backoff. The longest is short enough to renew a lease soon after an outage.
const (
	BackoffMin = 25 * time.Millisecond
	BackoffMax = 500 * time.Millisecond
)

// Backoff spaces out the attempts of one operation, with pauses that double. The zero value is ready for use. It is not safe
// for concurrent use.
type Backoff struct {
	Min, Max time.Duration // the first and the longest pause; default: BackoffMin and BackoffMax

	last  time.Duration // 0 before the first pause
	ended time.Time     // when Wait last returned
}

// Next returns the next pause, without jitter, to a caller that waits in its own way.
func (b *Backoff) Next() time.Duration {
	b.last = min(max(2*b.last, cmp.Or(b.Min, BackoffMin)), cmp.Or(b.Max, BackoffMax))
	return b.last
}

// Reset makes the pauses start over.
func (b *Backoff) Reset() { b.last = 0 }

// Wait pauses before the next attempt, and reports whether ctx is still active. It adds jitter, so that clients do not retry in
// step. The pauses start over after an attempt that has lasted for a while, such as a working watch.
func (b *Backoff) Wait(ctx context.Context) bool {
	if time.Since(b.ended) > 2*cmp.Or(b.Max, BackoffMax) {
		b.Reset()
	}
	d := b.Next()
	active := For(ctx, d-rand.N(d/4+1))
	b.ended = time.Now()
	return active
}
