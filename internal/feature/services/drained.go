package services

import (
	"context"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
)

// Heartbeats says whether the process of a drained instance still runs.
type Heartbeats string

// The results of Catalog.CheckDrained.
const (
	HeartbeatsArrive    Heartbeats = "arrive"
	HeartbeatsStopped   Heartbeats = "stopped"
	HeartbeatsUnchecked Heartbeats = "unchecked"
)

// The limits of one call of CheckDrained. The timeout is short, because lists are also served while the cluster is down.
const (
	drainedChecksMax    = 100
	drainedCheckTimeout = time.Second
)

func isDrained(in Instance) bool { return in.Status == Drained }

// CheckDrained returns the instances of a service of the catalog, with the field Heartbeats of the drained ones. A drained
// instance has no endpoint that could expire, so only the remaining time of its record's lease shows that it has died.
func (c *Catalog) CheckDrained(ctx context.Context, store kvstore.Store, service *Service) []Instance {
	ctx, cancel := context.WithTimeout(ctx, drainedCheckTimeout)
	defer cancel()
	instances, checks := slices.Clone(service.Instances), 0
	for i := range instances {
		in := &instances[i]
		if !isDrained(*in) {
			continue
		}
		in.Heartbeats = HeartbeatsUnchecked
		s, _ := c.stored(service.Name, in.ID)
		if s.record == nil {
			in.Heartbeats = HeartbeatsStopped
		} else if checks++; checks <= drainedChecksMax {
			in.Heartbeats = s.heartbeats(ctx, store)
		}
	}
	return instances
}

func (s *stored) heartbeats(ctx context.Context, store kvstore.Store) Heartbeats {
	var grace time.Duration
	if s.record.Lease != 0 { // its last heartbeat preceded the drain, and may not have renewed the record
		grace = recordRenewal * time.Second
	}
	switch isRenewed, err := s.isRenewed(ctx, store, grace); {
	case err != nil:
		return HeartbeatsUnchecked
	case isRenewed:
		return HeartbeatsArrive
	}
	return HeartbeatsStopped
}
