package pace

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/system/simhook"
)

const (
	// slots is the number of heartbeats and health checks that a server wants in IntervalMax, which is 84 a second.
	slots = 280

	// elapsedMax limits how much a pause shortens the interval. A server that was frozen has not lost its clients.
	elapsedMax = time.Second
)

// A Pacer computes the interval of one server.
//
// It keeps a calendar with evenly spaced slots. Each heartbeat or health check books the first free slot, and the interval is
// the time until then. With few clients, that slot is at hand. With more, the interval grows until their requests arrive at
// the rate of the slots, or until it reaches IntervalMax. A connection that sends nothing books nothing.
//
// It is safe for concurrent use.
type Pacer struct {
	// Clients returns an upper bound of the number of clients. Each needs only one slot, so a few clients cannot raise the
	// interval by sending many requests.
	Clients func() int64

	mu       sync.Mutex
	booked   time.Time
	interval atomic.Int64 // as of booked; written with mu held
}

// Book records a heartbeat or health check, and returns the interval for its response.
func (p *Pacer) Book(now time.Time) Interval {
	n := simhook.Apply(simhook.PacedClients, int64(slots))
	slot := IntervalMax.Duration() / time.Duration(n)
	limit := slot * time.Duration(min(p.Clients(), n))

	p.mu.Lock()
	defer p.mu.Unlock()
	left := p.Interval().Duration()
	if now.After(p.booked) { // concurrent requests may get the lock in any order
		left = max(left-min(now.Sub(p.booked), elapsedMax), 0)
		p.booked = now
	}
	p.interval.Store(int64(min(left+slot, limit)))
	if p.isBusy() {
		simhook.PacedClients.Reach()
	}
	return p.Interval()
}

// Interval returns the last result of Book.
func (p *Pacer) Interval() Interval { return Interval(p.interval.Load()) }

// isBusy reports whether the interval exceeds the one that clients use by default.
func (p *Pacer) isBusy() bool { return p.Interval().Duration() > time.Second }
