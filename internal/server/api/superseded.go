package api

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
)

const (
	// supersededPollTime is how soon a member notices that its cluster is superseded. No event reports that state.
	supersededPollTime = 250 * time.Millisecond

	// supersededWatchTime is how often a superseded cluster ends its watches.
	supersededWatchTime = 5 * time.Second
)

// endSupersededWaits ends the waiting takes of queues, and all watches at intervals, while a standby has replaced this cluster, so
// that their clients connect again. New watches are not rejected, because the standby needs one for the last changes.
func (a *API) endSupersededWaits(ctx context.Context) {
	var waited time.Duration
	for pause.For(ctx, supersededPollTime) {
		if !a.gate.Admission.Superseded() {
			waited = 0
			continue
		}
		a.modules.Queues.WakeWorkers()

		// Waiting for a whole interval first keeps the standby's watch open during the promotion.
		if waited >= supersededWatchTime {
			a.backend.Hub().End(state.ErrSuperseded)
			waited = 0
		}
		waited += supersededPollTime
	}
}
