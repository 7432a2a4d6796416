package kvstore

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// A Slot is an admission slot: a member's permission for one piece of expensive background work. No guarantee depends on it.
type Slot struct {
	Lineage lineage.ID // of that member; zero if it is unknown
	Release func()     // must be called after the work, and may be called again
}

// Slots obtains the admission slots of a client; see Store.AcquireSlot.
type Slots interface {
	Acquire(ctx context.Context, timeout time.Duration) (Slot, error)
}

// AcquireSlot waits until a member has time for work that many clients may have at once, such as a load, a registration or a report
// of success. Renewals, failures and the application's own calls need no slot.
//
// ctx limits only the wait. The timeout applies to a member's response, but not to the time in its queue. An error is transient,
// and Release is valid then too. A server without admission slots admits all work at once.
func (s Store) AcquireSlot(ctx context.Context, timeout time.Duration) (Slot, error) {
	if s.Slots == nil {
		return Slot{Release: func() {}}, nil
	}
	return s.Slots.Acquire(ctx, s.BackgroundTimeout(timeout))
}

// SlotTimeout is the timeout of AcquireSlot for work that has none of its own.
const SlotTimeout = 3 * time.Second

// BackgroundTimeout returns the timeout of a background call at the member's current pace.
func (s Store) BackgroundTimeout(usual time.Duration) time.Duration {
	return s.Budget.Interval().Extend(usual)
}

// AwaitSlot repeats AcquireSlot until it succeeds or ctx ends. It is for work whose outages are reported elsewhere.
func (s Store) AwaitSlot(ctx context.Context) (release func()) {
	var retry pause.Backoff
	for {
		slot, err := s.AcquireSlot(ctx, SlotTimeout)
		if err == nil || !pause.For(ctx, retry.Next()+s.Budget.Spend(heartbeat.DelayMax)) {
			return slot.Release
		}
	}
}

// WithoutSlots returns a store for work that already has an admission slot, or must not wait for one.
func (s Store) WithoutSlots() Store {
	s.Slots = nil
	return s
}
