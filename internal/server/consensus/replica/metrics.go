package replica

import (
	"slices"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

type metrics struct {
	pending        *metric.Gauge   // commands without result
	failed         *metric.Counter // commands that timed out or were canceled
	leaderChanges  *metric.Counter
	slowReads      *metric.Counter // ReadIndex rounds that were repeated
	failedReads    *metric.Counter // reads that timed out or were canceled
	dropped        *metric.Counter // messages that raft must not see
	lateHeartbeats *metric.Counter
	entryCommands  *metric.Histogram
}

func newMetrics(r *metric.Registry) metrics {
	return metrics{
		pending:        r.Gauge("etcd_server_proposals_pending", "Proposals waiting to be committed."),
		failed:         r.Counter("etcd_server_proposals_failed_total", "Proposals that were not committed."),
		leaderChanges:  r.Counter("etcd_server_leader_changes_seen_total", "Leader changes seen by this member."),
		slowReads:      r.Counter("etcd_server_slow_read_indexes_total", "Read index requests that were slow or failed."),
		failedReads:    r.Counter("etcd_server_read_indexes_failed_total", "Read index requests that failed."),
		dropped:        r.Counter("kvorum_peer_messages_dropped_total", "Invalid Raft messages received from other members."),
		lateHeartbeats: r.Counter("etcd_server_heartbeat_send_failures_total", "Heartbeats that were sent late."),
		entryCommands:  r.Histogram("kvorum_entry_commands", "Commands per log entry.", metric.Doubling(1, 12)),
	}
}

// registerStatus registers the metrics that are read from the status.
func (r *Replica[R]) registerStatus() {
	for _, g := range []struct {
		name, help string
		read       func(s *Status) float64
	}{
		{"etcd_server_has_leader", "1 if this member knows a leader.", func(s *Status) float64 { return metric.OneIf(s.Leader != 0) }},
		{"etcd_server_is_leader", "1 if this member is the leader.", func(s *Status) float64 { return metric.OneIf(s.Leader != 0 && s.Leader == s.ID) }},
		{"etcd_server_is_learner", "1 if this member is a learner.", func(s *Status) float64 { return metric.OneIf(slices.Contains(s.Learners, s.ID)) }},
		{"etcd_server_proposals_committed_total", "Index of the last entry known to be committed.", func(s *Status) float64 { return float64(s.Commit) }},
		{"etcd_server_proposals_applied_total", "Index of the last entry applied by this member.", func(s *Status) float64 { return float64(s.Applied) }},
	} {
		r.o.Metrics.GaugeFunc(g.name, g.help, func() float64 { return g.read(r.Status()) })
	}
}
