package api

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// supersededWatchTime is how often a superseded cluster ends its watches.
const supersededWatchTime = 5 * time.Second

// endSupersededWatches ends all watches at intervals while a standby has replaced this cluster, so that their clients
// connect again. New watches are not rejected, because the standby needs one for the last changes.
func (a *API) endSupersededWatches(ctx context.Context) {
	// Waiting for a whole interval first keeps the standby's watch open during the promotion.
	for was := false; pause.For(ctx, supersededWatchTime); {
		is := a.gate.Admission.Superseded()
		if was && is {
			a.backend.Hub().End(state.ErrSuperseded)
		}
		was = is
	}
}
