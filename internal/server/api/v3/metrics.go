package v3

import "github.com/kvorum/kvorum/internal/monitoring/metric"

// watchMetrics are the seconds that it takes to send responses to watchers.
type watchMetrics struct {
	events   *metric.Histogram
	event    *metric.Histogram // send time divided by the number of events
	control  *metric.Histogram // responses to requests
	progress *metric.Histogram
}

func newWatchMetrics(r *metric.Registry) watchMetrics {
	return watchMetrics{
		events:   r.Histogram("etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds", "Time to send a watch response with events.", metric.Doubling(0.001, 14)),
		event:    r.Histogram("etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds", "Time to send a watch response, per event.", metric.Doubling(0.001, 14)),
		control:  r.Histogram("etcd_debugging_server_watch_send_loop_control_stream_duration_seconds", "Time to send a watch control response.", metric.Doubling(0.001, 14)),
		progress: r.Histogram("etcd_debugging_server_watch_send_loop_progress_duration_seconds", "Time to send a progress notification.", metric.Doubling(0.001, 14)),
	}
}
