package rpc

import "github.com/kvorum/kvorum/internal/monitoring/metric"

type metrics struct {
	held    *metric.Gauge // bytes that count towards HeldBytesMax: see memory.go
	refused *metric.Counter
}

func newMetrics(r *metric.Registry) metrics {
	return metrics{
		held:    r.Gauge("kvorum_client_held_bytes", "Memory used for gRPC clients: open calls, pending requests and unread responses."),
		refused: r.Counter("kvorum_client_refused_total", "gRPC calls rejected and connections closed because a client exceeded an HTTP/2 or memory limit."),
	}
}
