package gate

import (
	"math"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Durations measures requests from their admission to their response.
type Durations struct {
	byKind [256]timer // by state.Kind; immutable
}

func newDurations(r *metric.Registry) *Durations {
	seconds := r.Histograms("etcd_server_request_duration_seconds", "Time from a request's admission to its response.", metric.Doubling(0.001, 14), "type", "success")
	d := new(Durations)
	d.byKind[0] = newTimer(seconds, "Range")
	for kind := 1; kind < len(d.byKind); kind++ {
		d.byKind[kind] = newTimer(seconds, state.Kind(kind).Label())
	}
	return d
}

// Observe counts a request that began at some time and ends now. kind is that of its
// command, 0 for a range.
func (d *Durations) Observe(kind state.Kind, began time.Time, err error) (seconds float64) {
	return d.byKind[kind].observe(began, err)
}

// writeBounds returns the bounds of a histogram whose quantiles are exact to a few percent: four for
// each doubling, from 0.1 ms to 13 s.
func writeBounds() (bounds []float64) {
	for i := range 17*4 + 1 {
		bounds = append(bounds, 0.0001*math.Pow(2, float64(i)/4))
	}
	return bounds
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
	// seconds is nil unless enabled, because it has by far the most series.
	seconds *metric.Family[metric.Histogram]
	clients *metric.Family[metric.Counter]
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
		m.seconds = r.Histograms("grpc_server_handling_seconds", "Duration of calls, except those that wait by design: locks, campaigns, takes and heartbeats.",
			[]float64{.005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10}, "grpc_method", "grpc_service", "grpc_type")
	}
	return m
}
