package httpapi

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// monitor measures its member, asks the others for their measurements, and serves the routes that report them.
type monitor struct {
	*member
	started  time.Time
	rollouts *rollouts

	currentAt atomic.Int64 // when the member was last known to be current, in nanoseconds since started

	samples samples
	records records
	census  *census
	large   *census // finds the cause of a store that is almost full
}

func newMonitor(m *member, rollouts *rollouts) *monitor {
	mon := &monitor{
		rollouts: rollouts,
		member:   m, started: time.Now(),
		census: newCensus(m.backend.View, countPrefixes), large: newCensus(m.backend.View, countLarge),
	}
	m.backend.Describe(mon.describe)
	m.backend.Handle(callSlow, mon.handleSlow)
	m.backend.Handle(callUsage, mon.handleUsage)
	m.backend.Handle(callCertificates, mon.handleCertificates)
	m.options.Metrics.GaugesFunc("kvorum_client_certificate_expiry_timestamp_seconds",
		"Time at which the certificate of a connected client expires. Only for the first 20 users whose renewal is due.",
		mon.measureCertificates, "user")
	m.options.Metrics.GaugeFunc("kvorum_machines_failed", "Machines that report an error for their configuration.",
		(&failedMachines{view: m.backend.View}).value)
	m.options.Metrics.GaugeFunc("kvorum_prefix_quota_used_ratio",
		"Highest used share of the bytes or keys that the quota of a prefix permits; 0 without quotas.", quotas{m}.highestShare)
	return mon
}

// run collects samples and usage until ctx ends.
func (mon *monitor) run(ctx context.Context) {
	var counting sync.WaitGroup
	defer counting.Wait()
	counting.Go(func() { mon.census.run(ctx) })
	counting.Go(func() { mon.large.run(ctx) })
	second := time.NewTicker(time.Second)
	defer second.Stop()
	var totals reading
	for {
		status := mon.backend.Status()
		behind := isBehind(ctx, mon.backend, status, totals)
		if !behind {
			mon.currentAt.Store(int64(time.Since(mon.started)))
		}
		totals = mon.readTotals(time.Now(), behind)
		totals.interruptions = status.Interruptions
		mon.samples.measure(totals)
		mon.gate.Clients.DrainUsage(time.Now())
		select {
		case <-ctx.Done():
			return
		case <-second.C:
		}
	}
}
