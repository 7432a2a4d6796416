package ops

import (
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

func TestMetrics_AreWrittenAsScriptsSearchThem(t *testing.T) {
	r := new(metric.Registry)
	r.Counter("etcd_mvcc_put_total", "Puts applied here.").Add(2)
	r.Counter("etcd_mvcc_delete_total", "Keys deleted here.")
	r.Counters("grpc_server_handled_total", "", "grpc_code", "grpc_method", "grpc_service", "grpc_type").
		With("Canceled", "Watch", "etcdserverpb.Watch", "bidi_stream").Add(6)
	r.Histogram("etcd_disk_wal_fsync_duration_seconds", "", metric.Doubling(0.001, 14)).Observe(0.003)
	r.GaugeFunc("etcd_debugging_mvcc_compact_revision", "", func() float64 { return -1 })
	h := Metrics(r, Identity{
		Member: 0xabc, Versions: func() Versions { return Versions{Server: "3.7.3", Cluster: "3.7.0", Storage: "3.7.0"} },
		Features:   []Feature{{"InitialCorruptCheck", "ALPHA", true}, {"Other", "BETA", false}},
		QuotaBytes: func() int64 { return 0 },
	})
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	if w.Code != 200 {
		t.Fatalf("%d: %s", w.Code, w.Body)
	}
	lines := strings.Split(w.Body.String(), "\n")
	for _, want := range []string{
		`# HELP etcd_mvcc_put_total Puts applied here.`,
		`# TYPE etcd_mvcc_put_total counter`,
		`etcd_mvcc_put_total 2`,
		`etcd_mvcc_delete_total 0`,
		`etcd_debugging_mvcc_compact_revision -1`,
		`etcd_server_version{server_version="3.7.3"} 1`,
		`etcd_cluster_version{cluster_version="3.7"} 1`,
		`etcd_server_id{server_id="abc"} 1`,
		`etcd_server_feature_enabled{name="InitialCorruptCheck",stage="ALPHA"} 1`,
		`etcd_server_feature_enabled{name="Other",stage="BETA"} 0`,
		`grpc_server_handled_total{grpc_code="Canceled",grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"} 6`,
		`etcd_disk_wal_fsync_duration_seconds_bucket{le="0.002"} 0`,
		`etcd_disk_wal_fsync_duration_seconds_bucket{le="0.004"} 1`,
		`etcd_disk_wal_fsync_duration_seconds_bucket{le="8.192"} 1`,
		`etcd_disk_wal_fsync_duration_seconds_count 1`,
	} {
		if !slices.Contains(lines, want) {
			t.Errorf("missing: %s", want)
		}
	}
}
