package watch

import "github.com/kvorum/kvorum/internal/monitoring/metric"

// Watchers returns how many watchers there are, and Events how many events they have received.
func (h *Hub) Watchers() int64 { return h.metrics.watchers.Value() }
func (h *Hub) Events() uint64  { return h.metrics.events.Value() }

type metrics struct {
	events   *metric.Counter // events sent to watchers
	pending  *metric.Gauge   // events in queues
	watchers *metric.Gauge
	slow     *metric.Gauge // unsynced watchers
	streams  *metric.Gauge
}

func newMetrics(r *metric.Registry) metrics {
	return metrics{
		events:   r.Counter("etcd_debugging_mvcc_events_total", "Events sent to watchers."),
		pending:  r.Gauge("etcd_debugging_mvcc_pending_events_total", "Events waiting to be sent."),
		watchers: r.Gauge("etcd_debugging_mvcc_watcher_total", "Watchers."),
		slow:     r.Gauge("etcd_debugging_mvcc_slow_watcher_total", "Watchers that read history to catch up."),
		streams:  r.Gauge("etcd_debugging_mvcc_watch_stream_total", "Open watch streams."),
	}
}
