package proxy

import (
	"strings"

	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/proxy/upstream"
)

type metrics struct {
	handled *metric.Family[metric.Counter]
}

func newMetrics(r *metric.Registry, up *upstream.Upstream) *metrics {
	r.GaugesFunc("kvorum_proxy_member_healthy", "1 if the member at an address is healthy.", func(yield func(float64, ...string)) {
		for _, m := range up.Members() {
			healthy := 0.0
			if m.Healthy {
				healthy = 1
			}
			yield(healthy, strings.ToValidUTF8(m.Address, "?"))
		}
	}, "endpoint")
	return &metrics{
		handled: r.Counters("grpc_server_handled_total", "Completed calls by result.", "grpc_code", "grpc_method", "grpc_service", "grpc_type"),
	}
}

// count returns a function that counts the calls of a method by result.
func (m *metrics) count(service, method, kind string) func(error) {
	ok := m.handled.With("OK", method, service, kind)
	return func(err error) {
		if err == nil {
			ok.Inc()
			return
		}
		m.handled.With(status.Code(err).String(), method, service, kind).Inc()
	}
}
