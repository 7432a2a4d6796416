package member

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

// A read replica is a learner that serves clients and is never promoted. The cluster commits without it, so it may
// fall arbitrarily far behind, and would then grant rights that were revoked long ago. It therefore completes a
// barrier regularly, and is stale if the last one began more than Options.ReplicaStaleness ago. A known leader would
// not be enough: heartbeats also reach a member that receives or applies no entries.
//
// A read replica is also stale from its start until its first barrier, so a restart does not extend the limit.

// freshness records how recent the state of a read replica is.
type freshness struct {
	// Immutable.
	*node
	limit   time.Duration // see Options.ReplicaStaleness; 0: this member is not a read replica
	started time.Time
	first   chan struct{} // closed after the first barrier

	confirmed atomic.Pointer[time.Time] // when the last completed barrier began; nil: none in this run
}

// confirmInterval is the longest pause between two barriers of a read replica.
const confirmInterval = time.Second

func newFreshness(n *node, limit time.Duration, r *metric.Registry) *freshness {
	f := &freshness{node: n, limit: limit, started: time.Now(), first: make(chan struct{})}
	r.GaugeFunc("kvorum_server_is_replica", "1 if this member is a read replica.",
		func() float64 { return metric.OneIf(f.isReadReplica()) })
	r.GaugeFunc("kvorum_replica_staleness_seconds",
		"Time since this read replica last confirmed that it was up to date, or since its start. 0 on other members.",
		func() float64 {
			if !f.isReadReplica() {
				return 0
			}
			return time.Since(*cmp.Or(f.confirmed.Load(), &f.started)).Seconds()
		})
	return f
}

func (f *freshness) isReadReplica() bool { return f.limit > 0 }

// stale reports whether this member is a read replica that must not serve. Every request calls it.
func (f *freshness) stale() bool {
	if !f.isReadReplica() {
		return false
	}
	at := f.confirmed.Load()
	return at == nil || time.Since(*at) > f.limit
}

// awaitFirst returns once a read replica has caught up for the first time, or ctx ends.
func (f *freshness) awaitFirst(ctx context.Context) {
	select {
	case <-f.first:
	case <-ctx.Done():
	}
}

// Run completes barriers until ctx ends, if this member is a read replica.
func (f *freshness) Run(ctx context.Context) {
	for warned := false; f.isReadReplica() && ctx.Err() == nil; {
		began, pause := time.Now(), min(confirmInterval, f.limit/4)
		since := &began
		if !f.stale() {
			since = f.confirmed.Load() // so that the warning is logged when the read replica stops serving
		}
		attempt, cancel := context.WithDeadline(ctx, since.Add(f.limit))
		err := f.replica.Barrier(attempt)
		cancel()
		if err != nil {
			pause = f.tick
		} else if f.confirmed.Swap(&began) == nil {
			close(f.first)
		}
		switch stale := f.stale(); {
		case stale == warned || f.confirmed.Load() == nil || ctx.Err() != nil:
		case stale:
			warned = true
			f.log.Warn("this read replica rejects requests until it has caught up with the leader",
				"replica-max-staleness", f.limit.String(), "error", err)
		default:
			warned = false
			f.log.Info("this read replica has caught up and serves requests again")
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
	}
}
