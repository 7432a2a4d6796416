package merge

import "github.com/kvorum/kvorum/internal/monitoring/metric"

// Names are those of etcd's proxy where it has the same metric.

type watchMetrics struct {
	watchers *metric.Gauge   // watchers that clients hold on the proxy
	upstream *metric.Gauge   // watchers that the proxy holds on members
	merged   *metric.Gauge   // watchers of clients that need none upstream
	spared   *metric.Counter // events sent to clients beyond those received
}

func newWatchMetrics(r *metric.Registry) watchMetrics {
	return watchMetrics{
		watchers: r.Gauge("kvorum_proxy_watchers", "Client watchers."),
		upstream: r.Gauge("kvorum_proxy_upstream_watchers", "Watchers that the proxy holds on members."),
		merged:   r.Gauge("etcd_grpc_proxy_watchers_coalescing_total", "Client watchers saved by coalescing."),
		spared:   r.Counter("etcd_grpc_proxy_events_coalescing_total", "Events saved by coalescing."),
	}
}

type keepAliveMetrics struct {
	received *metric.Counter // keep-alives received from clients
	sent     *metric.Counter // keep-alives sent to members
}

func newKeepAliveMetrics(r *metric.Registry) keepAliveMetrics {
	return keepAliveMetrics{
		received: r.Counter("kvorum_proxy_keepalives_total", "Keep-alives received from clients."),
		sent:     r.Counter("kvorum_proxy_upstream_keepalives_total", "Keep-alives sent to members."),
	}
}
