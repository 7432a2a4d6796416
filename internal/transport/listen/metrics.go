package listen

import "github.com/kvorum/kvorum/internal/monitoring/metric"

// traffic counts connections of clients and their bytes, including those of TLS.
type traffic struct {
	connections    *metric.Gauge
	received, sent *metric.Counter
}

// ClientConnections returns the gauge of r that counts the open connections of clients.
func ClientConnections(r *metric.Registry) *metric.Gauge {
	return r.Gauge("kvorum_client_connections", "Open client connections.")
}

func newTraffic(r *metric.Registry) traffic {
	return traffic{
		connections: ClientConnections(r),
		received:    r.Counter("etcd_network_client_grpc_received_bytes_total", "Bytes received from clients."),
		sent:        r.Counter("etcd_network_client_grpc_sent_bytes_total", "Bytes sent to clients."),
	}
}

type limitMetrics struct {
	connections *metric.Gauge
	refused     *metric.Counter // connections refused, or closed for newer ones
}

func newLimitMetrics(r *metric.Registry) limitMetrics {
	return limitMetrics{
		connections: r.Gauge("kvorum_connections", "Open connections on all ports."),
		refused:     r.Counter("kvorum_connections_refused_total", "Connections rejected, or closed before their first request, because of the connection limit."),
	}
}

type httpMetrics struct {
	pagesRefused *metric.Counter // requests of web pages
	slowBodies   *metric.Counter
}

func newHTTPMetrics(r *metric.Registry) httpMetrics {
	return httpMetrics{
		pagesRefused: r.Counter("kvorum_web_pages_refused_total", "HTTP requests rejected because a web page may have sent them."),
		slowBodies:   r.Counter("kvorum_http_slow_bodies_total", "HTTP requests and responses aborted because the client sent or read too slowly."),
	}
}
