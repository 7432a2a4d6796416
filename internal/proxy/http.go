package proxy

import (
	"encoding/json"
	"net/http"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/kvorum/kvorum/internal/frontend/gateway"
	"github.com/kvorum/kvorum/internal/frontend/modules"
	"github.com/kvorum/kvorum/internal/monitoring/export"
	"github.com/kvorum/kvorum/internal/monitoring/logging"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/proxy/namespace"
	"github.com/kvorum/kvorum/internal/proxy/upstream"
)

// newHandler returns the handler for HTTP requests: the JSON gateway, metrics
// and health of the proxy, and members' responses for everything else.
func newHandler(
	up *upstream.Upstream, r *metric.Registry, json, api http.Handler, ns namespace.Prefix, profiled bool,
) http.Handler {
	all := http.NewServeMux()
	r.CounterFunc("kvorum_log_dropped_lines_total", "Log lines dropped because an output was blocked or failed.",
		func() float64 { return float64(logging.DroppedLines()) })
	monitoring(all, up, r)
	for _, path := range gateway.Paths {
		all.Handle(path, json)
	}
	if profiled {
		export.RegisterProfiles(all)
	}
	for _, path := range modules.Paths {
		all.Handle(path, api)
	}
	all.Handle("/v2/", v2Handler(up.HTTP(), ns))
	all.Handle("/version", up.HTTP())
	return all
}

// monitoring registers metrics and health checks.
func monitoring(mux *http.ServeMux, up *upstream.Upstream, r *metric.Registry) {
	metrics := promhttp.HandlerFor(export.NewExposition(r), promhttp.HandlerOpts{})
	mux.Handle("/metrics", metrics)
	mux.Handle("/proxy/metrics", metrics)
	health := func(w http.ResponseWriter, _ *http.Request) { writeHealth(w, up.Health()) }
	mux.HandleFunc("/health", health)
	mux.HandleFunc("/proxy/health", health)
	mux.HandleFunc("/readyz", func(w http.ResponseWriter, _ *http.Request) {
		if err := up.Health(); err != nil {
			http.Error(w, "[-]members failed: "+err.Error(), http.StatusServiceUnavailable)
			return
		}
		_, _ = w.Write([]byte("ok\n"))
	})
	mux.HandleFunc("/livez", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("ok\n")) })
}

// writeHealth writes the same JSON as a member: both values are strings.
func writeHealth(w http.ResponseWriter, err error) {
	response := struct {
		Health string `json:"health"`
		Reason string `json:"reason"`
	}{Health: "true"}
	code := http.StatusOK
	if err != nil {
		response.Health, response.Reason, code = "false", err.Error(), http.StatusServiceUnavailable
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.WriteHeader(code)
	b, _ := json.Marshal(response) // strings always encode
	_, _ = w.Write(b)
}

// v2Handler refuses the v2 API if there is a namespace: its responses contain
// keys in many places, and overlooking one would expose others' keys.
func v2Handler(next http.Handler, ns namespace.Prefix) http.Handler {
	if ns == "" {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, "The v2 API is not served through a proxy with --namespace: use the v3 API, or a proxy without one.", http.StatusForbidden)
	})
}
