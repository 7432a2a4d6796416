package leader

import "github.com/kvorum/kvorum/internal/monitoring/metric"

type metrics struct{ renewed, expired, postponed *metric.Counter }

func newMetrics(r *metric.Registry) metrics {
	return metrics{
		renewed: r.Counter("etcd_debugging_lease_renewed_total", "Leases renewed while this member was the leader."),
		expired: r.Counter("etcd_debugging_server_lease_expired_total", "Leases that expired."),
		postponed: r.Counter("kvorum_lease_expiries_postponed_total",
			"Leases that outlasted their TTL because the leader was suspended, or slow to confirm renewals."),
	}
}
