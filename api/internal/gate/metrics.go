package gate

import (
	"math"
	"time"

	"github.com/kvorum/kvorum/metric"
	"github.com/kvorum/kvorum/state"
)

type metrics struct {
	ranges         *metric.Counter
	rangeSeconds   *metric.Family[metric.Histogram]
	requestSeconds *metric.Family[metric.Histogram]
	writeSeconds   *metric.Histogram
	limited        *metric.Family[metric.Counter]
	largeReads     *metric.Gauge
}

func newMetrics(r *metric.Registry) metrics {
	return metrics{
		ranges:         r.Counter("etcd_mvcc_range_total", "Range requests served by this member."),
		rangeSeconds:   r.Histograms("etcd_server_range_duration_seconds", "Time to assemble the response to a range request.", metric.Doubling(0.0001, 20), "success"),
		requestSeconds: r.Histograms("etcd_server_request_duration_seconds", "Time from a request's admission to its response.", metric.Doubling(0.001, 14), "type", "success"),
		writeSeconds:   r.Histogram("kvorum_write_duration_seconds", "Time from a write's admission to its response, with finer buckets than etcd's.", writeBounds()),
		limited:        r.Counters("kvorum_limited_requests_total", "Requests rejected by a limit, by limit name; see docs/limits.md.", "limit"),
		largeReads:     r.Gauge("kvorum_large_reads", "Large reads that are running or queued."),
	}
}

// Ranges returns how many ranges were answered here.
func (g *Gate) Ranges() uint64 { return g.metrics.ranges.Value() }

// WriteSeconds returns the histogram of the time from a write's admission to its response.
func (g *Gate) WriteSeconds() *metric.Histogram { return g.metrics.writeSeconds }

// writeBounds returns the bounds of a histogram whose quantiles are exact to a few percent: four for
// each doubling, from 0.1 ms to 13 s.
func writeBounds() (bounds []float64) {
	for i := range 17*4 + 1 {
		bounds = append(bounds, 0.0001*math.Pow(2, float64(i)/4))
	}
	return bounds
}

// Observe counts a request that began at some time and ends now. kind is that of its
// command, 0 for a range.
func (g *Gate) Observe(kind state.Kind, began time.Time, err error) (seconds float64) {
	return g.requests[kind].observe(began, err)
}

// requestName returns the label of requests in the metrics.
func requestName(k state.Kind) string {
	switch k {
	case 0:
		return "Range"
	case state.Put:
		return "Put"
	case state.DeleteRange:
		return "DeleteRange"
	case state.Txn:
		return "Txn"
	case state.Compact:
		return "Compaction"
	case state.Alarm:
		return "Alarm"
	case state.LeaseGrant:
		return "LeaseGrant"
	case state.LeaseRevoke:
		return "LeaseRevoke"
	}
	return "unknown"
}

// timer measures requests by success.
type timer struct{ ok, failed *metric.Histogram }

func newTimer(f *metric.Family[metric.Histogram], labels ...string) timer {
	return timer{ok: f.With(append(labels, "true")...), failed: f.With(append(labels, "false")...)}
}

func (t timer) observe(began time.Time, err error) (seconds float64) {
	to := t.ok
	if err != nil {
		to = t.failed
	}
	seconds = time.Since(began).Seconds()
	to.Observe(seconds)
	return seconds
}

// callMetrics count calls by service and method. The labels are those of
// grpc-prometheus, on which dashboards and alerts are built.
type callMetrics struct {
	started, received, sent, handled *metric.Family[metric.Counter]
	seconds                          *metric.Family[metric.Histogram] // nil unless wanted: it is by far the largest
	clients                          *metric.Family[metric.Counter]
}

func newCallMetrics(r *metric.Registry, durations bool) callMetrics {
	m := callMetrics{
		started:  r.Counters("grpc_server_started_total", "Calls begun.", "grpc_method", "grpc_service", "grpc_type"),
		received: r.Counters("grpc_server_msg_received_total", "Messages received in calls.", "grpc_method", "grpc_service", "grpc_type"),
		sent:     r.Counters("grpc_server_msg_sent_total", "Messages sent in calls.", "grpc_method", "grpc_service", "grpc_type"),
		handled:  r.Counters("grpc_server_handled_total", "Completed calls, by status code.", "grpc_code", "grpc_method", "grpc_service", "grpc_type"),
		clients:  r.Counters("etcd_server_client_requests_total", "Calls by the API version that the client reports.", "type", "client_api_version"),
	}
	if durations {
		m.seconds = r.Histograms("grpc_server_handling_seconds", "Duration of calls.",
			[]float64{.005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10}, "grpc_method", "grpc_service", "grpc_type")
	}
	return m
}
