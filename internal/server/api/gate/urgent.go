package gate

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// urgentWait is how long an urgent request waits for the apply loop.
const urgentWait = 300 * time.Millisecond

// UrgentView is View for a linearizable request that can also be served from a slightly older state.
// If the member has a leader but is still applying committed entries after urgentWait, it returns the
// present view, and current is false.
func (rs *Reads) UrgentView(ctx context.Context) (view *state.View, current bool, err error) {
	end := time.Now().Add(urgentWait)
	short, cancel := context.WithDeadline(ctx, end)
	defer cancel()
	if view, err = rs.View(short, true); err == nil || time.Now().Before(end) || ctx.Err() != nil {
		return view, true, err
	}
	if s := rs.backend.Status(); s.Leader != 0 && s.Applied < s.Committed {
		return rs.backend.View(), false, nil
	}
	view, err = rs.View(ctx, true)
	return view, true, err
}
