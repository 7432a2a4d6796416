package peer

import "github.com/kvorum/kvorum/internal/monitoring/metric"

// metrics of connections to other members. Labels are IDs in hexadecimal.
type metrics struct {
	sentBytes, receivedBytes *metric.Family[metric.Counter]
	sentFailures             *metric.Family[metric.Counter] // messages that could not be sent
	receivedFailures         *metric.Family[metric.Counter] // connections that ended within a message or with a malformed one
	roundTrip                *metric.Family[metric.Histogram]
	active, known            *metric.Family[metric.Gauge]
	disconnected             *metric.Family[metric.Counter]

	snapshotsSent           *metric.Family[metric.Counter]
	snapshotSendFailures    *metric.Family[metric.Counter]
	snapshotsSending        *metric.Family[metric.Gauge]
	snapshotSendSeconds     *metric.Family[metric.Histogram]
	snapshotsReceived       *metric.Family[metric.Counter]
	snapshotReceiveFailures *metric.Family[metric.Counter]
	snapshotsReceiving      *metric.Family[metric.Gauge]
	snapshotReceiveSeconds  *metric.Family[metric.Histogram]
}

func newMetrics(r *metric.Registry) metrics {
	return metrics{
		sentBytes:        r.Counters("etcd_network_peer_sent_bytes_total", "Bytes sent to a member.", "To"),
		receivedBytes:    r.Counters("etcd_network_peer_received_bytes_total", "Bytes received from a member.", "From"),
		sentFailures:     r.Counters("etcd_network_peer_sent_failures_total", "Sends to a member that failed.", "To"),
		receivedFailures: r.Counters("etcd_network_peer_received_failures_total", "Receives from a member that failed.", "From"),
		roundTrip:        r.Histograms("etcd_network_peer_round_trip_time_seconds", "Round-trip time to a member.", metric.Doubling(0.0001, 16), "To"),
		active:           r.Gauges("etcd_network_active_peers", "1 for each connected member.", "Local", "Remote"),
		known:            r.Gauges("etcd_network_known_peers", "1 for each known member.", "Local", "Remote"),
		disconnected:     r.Counters("etcd_network_disconnected_peers_total", "Lost connections to a member.", "Local", "Remote"),

		snapshotsSent:           r.Counters("etcd_network_snapshot_send_success", "Snapshots sent to a member.", "To"),
		snapshotSendFailures:    r.Counters("etcd_network_snapshot_send_failures", "Snapshots that could not be sent to a member.", "To"),
		snapshotsSending:        r.Gauges("etcd_network_snapshot_send_inflights_total", "Snapshots being sent to a member.", "To"),
		snapshotSendSeconds:     r.Histograms("etcd_network_snapshot_send_total_duration_seconds", "Time to send a snapshot.", metric.Doubling(0.1, 10), "To"),
		snapshotsReceived:       r.Counters("etcd_network_snapshot_receive_success", "Snapshots received from a member.", "From"),
		snapshotReceiveFailures: r.Counters("etcd_network_snapshot_receive_failures", "Snapshots that could not be received from a member.", "From"),
		snapshotsReceiving:      r.Gauges("etcd_network_snapshot_receive_inflights_total", "Snapshots being received from a member.", "From"),
		snapshotReceiveSeconds:  r.Histograms("etcd_network_snapshot_receive_total_duration_seconds", "Time to receive a snapshot.", metric.Doubling(0.1, 10), "From"),
	}
}
