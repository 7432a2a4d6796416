package ops

import (
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/kvorum/kvorum/internal/monitoring/export"
	"github.com/kvorum/kvorum/internal/monitoring/logging"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/buildinfo"
	"github.com/kvorum/kvorum/internal/system/host"
)

// Identity is what the metrics say about the server itself.
type Identity struct {
	Member     state.MemberID
	Versions   func() Versions
	Features   []Feature
	QuotaBytes func() int64

	Machine     func() host.Facts // default: unknown
	Certificate func() time.Time  // when this member's certificate expires; zero or nil without TLS
}

// Feature is a feature gate and its state.
type Feature struct {
	Name, Stage string
	Enabled     bool
}

// Metrics returns the handler of /metrics, which exports r, the metrics of the Go
// runtime and those of the process. The names and types in r are etcd's, also where
// another type would suit better, since dashboards and alerts use them.
func Metrics(r *metric.Registry, id Identity) http.Handler {
	registerIdentity(r, id)
	registerUnused(r)
	r.GaugeFunc("os_fd_used", "Open file descriptors.", func() float64 {
		used, _ := host.OpenFiles()
		return float64(used)
	})
	r.GaugeFunc("os_fd_limit", "Limit of open file descriptors.", func() float64 {
		_, limit := host.OpenFiles()
		return float64(limit)
	})
	r.CounterFunc("kvorum_log_dropped_lines_total", "Log lines dropped because an output was blocked or failed.",
		func() float64 { return float64(logging.DroppedLines()) })
	to := export.NewExposition(r)
	return promhttp.InstrumentMetricHandler(to, export.Handler(to))
}

func registerIdentity(r *metric.Registry, id Identity) {
	r.Gauges("etcd_server_version", "1 for the server version that clients see.", "server_version").With(id.Versions().Server).Set(1)
	r.GaugesFunc("etcd_cluster_version", "1 for the version that all members support.", func(yield func(float64, ...string)) {
		cluster := id.Versions().Cluster // major and minor are shown
		if end := strings.LastIndexByte(cluster, '.'); strings.Count(cluster, ".") == 2 {
			cluster = cluster[:end]
		}
		yield(1, cluster)
	}, "cluster_version")
	r.Gauges("etcd_server_go_version", "1 for the version of Go that built the server.", "server_go_version").With(runtime.Version()).Set(1)
	r.Gauges("etcd_server_id", "1 for this member's ID, in hexadecimal.", "server_id").With(fmt.Sprintf("%x", uint64(id.Member))).Set(1)
	r.Gauges("kvorum_build_info", "1 for the build that is running.", "version").With(buildinfo.Version()).Set(1)
	r.GaugeFunc("etcd_server_quota_backend_bytes", "Size at which writes are rejected.", func() float64 { return float64(id.QuotaBytes()) })
	r.GaugesFunc("kvorum_certificate_expiry_timestamp_seconds", "Time at which the first certificate of this member expires. Absent without TLS.", func(yield func(float64, ...string)) {
		if id.Certificate == nil {
			return
		}
		if end := id.Certificate(); !end.IsZero() {
			yield(float64(end.Unix()))
		}
	})
	if id.Machine != nil {
		r.GaugeFunc("kvorum_disk_size_bytes", "Size of the disk with the data directory.", func() float64 { return float64(id.Machine().DiskBytes) })
		r.GaugeFunc("kvorum_disk_free_bytes", "Free space on the data directory's disk.", func() float64 { return float64(id.Machine().DiskFree) })
		r.GaugeFunc("kvorum_disk_inodes", "Inodes of the data directory's disk; 0 if their number is not fixed.", func() float64 { return float64(id.Machine().Inodes) })
		r.GaugeFunc("kvorum_disk_free_inodes", "Free inodes on the data directory's disk.", func() float64 { return float64(id.Machine().InodesFree) })
	}
	features := r.Gauges("etcd_server_feature_enabled", "1 if a feature is enabled, 0 if it is disabled.", "name", "stage")
	for _, f := range id.Features {
		enabled := features.With(f.Name, f.Stage)
		if f.Enabled {
			enabled.Set(1)
		}
	}
}

// registerUnused registers what etcd measures and what does not happen here: no
// B-tree is rebalanced, no snapshot file lies beside a log, there is no second store
// and no caching proxy. Dashboards use these names, and one that is missing breaks a
// whole panel.
func registerUnused(r *metric.Registry) {
	for _, name := range []string{
		"etcd_mvcc_db_open_read_transactions",
		"etcd_debugging_store_watchers",
		"etcd_grpc_proxy_cache_hits_total", "etcd_grpc_proxy_cache_keys_total",
		"etcd_grpc_proxy_cache_misses_total", "etcd_grpc_proxy_watchers_coalescing_total",
	} {
		r.Gauge(name, "Always 0: kept for dashboards.")
	}
	for _, name := range []string{
		"etcd_debugging_store_expires_total", "etcd_debugging_store_watch_requests_total",
		"etcd_debugging_store_reads_total", "etcd_debugging_store_writes_total",
		"etcd_grpc_proxy_events_coalescing_total",
	} {
		r.Counter(name, "Always 0: kept for dashboards.")
	}
	for _, h := range []struct {
		name  string
		first float64
		n     int
	}{
		{"etcd_debugging_disk_backend_commit_rebalance_duration_seconds", 0.001, 14},
		{"etcd_debugging_disk_backend_commit_spill_duration_seconds", 0.001, 14},
		{"etcd_debugging_disk_backend_commit_write_duration_seconds", 0.001, 14},
		{"etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds", 0.5, 14},
		{"etcd_debugging_snap_save_marshalling_duration_seconds", 0.001, 14},
		{"etcd_debugging_snap_save_total_duration_seconds", 0.001, 14},
		{"etcd_mvcc_hash_duration_seconds", 0.01, 15}, // the state's checksum is maintained incrementally
		{"etcd_snap_fsync_duration_seconds", 0.001, 14},
		{"etcd_snap_db_fsync_duration_seconds", 0.001, 14},
		{"etcd_snap_db_save_total_duration_seconds", 0.1, 10},
	} {
		r.Histogram(h.name, "Always empty: kept for dashboards.", metric.Doubling(h.first, h.n))
	}
}

// healthMetrics count health checks.
type healthMetrics struct {
	healthy, unhealthy *metric.Counter
	check              *metric.Family[metric.Gauge]   // 1 if it passed last time
	checks             *metric.Family[metric.Counter] // by result
}

func newHealthMetrics(r *metric.Registry) *healthMetrics {
	return &healthMetrics{
		healthy:   r.Counter("etcd_server_health_success", "Health checks that passed."),
		unhealthy: r.Counter("etcd_server_health_failures", "Health checks that failed."),
		check:     r.Gauges("etcd_server_healthcheck", "1 if the check passed when it was last run.", "type", "name"),
		checks:    r.Counters("etcd_server_healthchecks_total", "Runs of each check, by result.", "type", "name", "status"),
	}
}
