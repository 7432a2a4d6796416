package member

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/metric"
)

// A read replica is a learner that serves clients and is never promoted. The cluster commits without it, so it may
// fall arbitrarily far behind, and would then grant rights that were revoked long ago. It therefore completes a
// barrier regularly, and is stale if the last one began more than Options.ReplicaStaleness ago. A known leader would
// not be enough: heartbeats also reach a member that receives or applies no entries.
//
// A replica is also stale from its start until its first barrier, so a restart does not extend the limit.

// freshness records how recent the state of a read replica is.
type freshness struct {
	// Immutable after Open.
	started time.Time
	first   chan struct{} // closed after the first barrier

	confirmed atomic.Pointer[time.Time] // when the last completed barrier began; nil: none in this run
}

// confirmInterval is the longest pause between two barriers of a read replica.
const confirmInterval = time.Second

func (m *Member) openReadReplica() {
	m.fresh.started, m.fresh.first = time.Now(), make(chan struct{})
	m.o.Metrics.GaugeFunc("kvorum_server_is_replica", "1 if this member is a read replica.",
		func() float64 { return metric.OneIf(m.isReadReplica()) })
	m.o.Metrics.GaugeFunc("kvorum_replica_staleness_seconds",
		"Time since this read replica last confirmed that it was up to date, or since its start. 0 on other members.",
		func() float64 {
			if !m.isReadReplica() {
				return 0
			}
			return time.Since(*cmp.Or(m.fresh.confirmed.Load(), &m.fresh.started)).Seconds()
		})
}

func (m *Member) isReadReplica() bool { return m.o.ReplicaStaleness > 0 }

// stale reports whether this member is a read replica that must not serve. Every request calls it.
func (m *Member) stale() bool {
	if !m.isReadReplica() {
		return false
	}
	at := m.fresh.confirmed.Load()
	return at == nil || time.Since(*at) > m.o.ReplicaStaleness
}

// AwaitReplica returns once a read replica has caught up for the first time, or ctx ends.
func (m *Member) AwaitReplica(ctx context.Context) {
	select {
	case <-m.fresh.first:
	case <-ctx.Done():
	}
}

// confirmFreshness completes barriers until ctx ends, if this member is a read replica.
func (m *Member) confirmFreshness(ctx context.Context) {
	for warned := false; m.isReadReplica() && ctx.Err() == nil; {
		began, pause := time.Now(), min(confirmInterval, m.o.ReplicaStaleness/4)
		since := &began
		if !m.stale() {
			since = m.fresh.confirmed.Load() // so that the warning is logged when the replica stops serving
		}
		attempt, cancel := context.WithDeadline(ctx, since.Add(m.o.ReplicaStaleness))
		err := m.Barrier(attempt)
		cancel()
		if err != nil {
			pause = m.o.Replica.Tick
		} else if m.fresh.confirmed.Swap(&began) == nil {
			close(m.fresh.first)
		}
		switch stale := m.stale(); {
		case stale == warned || m.fresh.confirmed.Load() == nil || ctx.Err() != nil:
		case stale:
			warned = true
			m.o.Log.Warn("this read replica rejects requests until it has caught up with the leader",
				"replica-max-staleness", m.o.ReplicaStaleness.String(), "error", err)
		default:
			warned = false
			m.o.Log.Info("this read replica has caught up and serves requests again")
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
	}
}
