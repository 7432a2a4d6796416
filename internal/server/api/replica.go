package api

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/feature/services/dnsserver"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/api/gate"
)

// The gate rejects new requests while a read replica is stale. This file stops what does not pass the gate again:
// open streams, and responses from the caches of the coordination modules.

// staleInterval is how often a read replica checks whether it must end its streams.
const staleInterval = 100 * time.Millisecond

// endStaleCalls ends all streams and waiting calls while a read replica is stale, so that their clients use another
// member. It returns when ctx ends, or at once on other members.
func (a *API) endStaleCalls(ctx context.Context) {
	if !a.backend.Status().Replica {
		return
	}
	tick := time.NewTicker(staleInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if a.backend.Status().Stale {
			a.gate.Open.EndAll(fault.ReplicaStale)
			a.backend.Hub().End(fault.ReplicaStale) // v2 waits are not calls of the gate
		}
	}
}

// checkCaches returns an error while the modules must not respond from their caches: on a stale read replica, and on a
// standby before its first copy.
func (a *API) checkCaches() error {
	if a.backend.Status().Stale {
		return fault.ReplicaStale
	}
	return a.gate.Admission.CheckCopied()
}

// admitUnlessStale rejects a request for data while checkCaches fails.
func (a *API) admitUnlessStale(row *route.Route) error {
	if row.Diagnostic {
		return nil
	}
	return gate.StatusOf(a.checkCaches())
}

// freshServices causes SERVFAIL while checkCaches fails, so that resolvers try another server.
type freshServices struct {
	dnsserver.Source
	api *API
}

func (f freshServices) Public(name string) (s *services.Service, stale bool) {
	if f.api.checkCaches() != nil {
		return nil, true
	}
	return f.Source.Public(name)
}
