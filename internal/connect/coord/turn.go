package coord

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/rules/lineage"
)

// A Turn is a member's permission for one piece of expensive background work. No guarantee depends on it.
type Turn struct {
	Lineage lineage.ID // of that member; zero if it is unknown
	End     func()     // must be called after the work, and may be called again
}

// Turns obtains the turns of a client; see Store.Turn.
type Turns interface {
	Take(ctx context.Context, timeout time.Duration) (Turn, error)
}

// Turn waits until a member has time for work that many clients may have at once, such as a load, a registration or a report
// of success. Renewals, failures and the application's own calls need no turn.
//
// ctx limits only the wait. The timeout applies to a member's response, but not to the time in its queue. An error is transient,
// and End is valid then too. A server without turns admits all work at once.
func (s Store) Turn(ctx context.Context, timeout time.Duration) (Turn, error) {
	if s.Turns == nil {
		return Turn{End: func() {}}, nil
	}
	return s.Turns.Take(ctx, s.BackgroundTimeout(timeout))
}

// TurnTimeout is the timeout of a turn for work that has none of its own.
const TurnTimeout = 3 * time.Second

// BackgroundTimeout returns the timeout of a background call at the member's current pace.
func (s Store) BackgroundTimeout(usual time.Duration) time.Duration {
	return s.Budget.Interval().Extend(usual)
}

// AwaitTurn repeats Turn until it succeeds or ctx ends. It is for work whose outages are reported elsewhere.
func (s Store) AwaitTurn(ctx context.Context) (end func()) {
	var retry pause.Backoff
	for {
		turn, err := s.Turn(ctx, TurnTimeout)
		if err == nil || !pause.For(ctx, retry.Next()+s.Budget.Spend(heartbeat.DelayMax)) {
			return turn.End
		}
	}
}

// WithoutTurns returns a store for work that already has a turn, or must not wait for one.
func (s Store) WithoutTurns() Store {
	s.Turns = nil
	return s
}
