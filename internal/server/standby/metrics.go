package standby

import (
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

func (f *Follower) registerMetrics(r *metric.Registry) {
	r.GaugeFunc("kvorum_follow_lag_revisions", "Revisions of the followed cluster not yet replicated. Only the leader reports it.", func() float64 {
		f.mu.Lock()
		defer f.mu.Unlock()
		return max(0, float64(f.mu.sourceRevision-f.member.View().Revision))
	})
	r.GaugeFunc("kvorum_follow_lag_seconds", "Replication lag behind the followed cluster, on the leader. Up to 2 s is normal.", func() float64 {
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.mu.synced.IsZero() {
			return 0
		}
		return time.Since(f.mu.synced).Seconds()
	})
	r.GaugeFunc("kvorum_follow_failing", "1 on the leader if it cannot follow the other cluster.", func() float64 {
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.mu.failure != "" {
			return 1
		}
		return 0
	})
}
