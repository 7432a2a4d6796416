package gate

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/state"
)

// urgentWait is how long an urgent request waits for the apply loop.
const urgentWait = 300 * time.Millisecond

// UrgentView is View for a linearizable request that can also be served from a slightly older state.
// If the member has a leader but is still applying committed entries after urgentWait, it returns the
// present view, and current is false.
func (g *Gate) UrgentView(ctx context.Context) (view *state.View, current bool, err error) {
	end := time.Now().Add(urgentWait)
	short, cancel := context.WithDeadline(ctx, end)
	defer cancel()
	if view, err = g.View(short, true); err == nil || time.Now().Before(end) || ctx.Err() != nil {
		return view, true, err
	}
	if s := g.backend.Status(); s.Leader != 0 && s.Applied < s.Committed {
		return g.backend.View(), false, nil
	}
	view, err = g.View(ctx, true)
	return view, true, err
}

// confirmer is a Backend that can confirm its contact with a quorum during a long apply.
type confirmer interface {
	Confirm(ctx context.Context) error
}

// probeView is View for a health probe. Unlike UrgentView, it fails without a quorum.
func (g *Gate) probeView(ctx context.Context, linear bool) (*state.View, error) {
	if c, ok := g.backend.(confirmer); ok && linear && !g.Recovering() {
		return g.viewAfter(ctx, c.Confirm(ctx))
	}
	return g.View(ctx, linear)
}
