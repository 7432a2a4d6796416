// Package ops serves the HTTP paths for operators: health, version, metrics and
// profiles. They change nothing and show no keys, so they need no authentication.
package ops

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"runtime"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/monitoring/export"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/system/host"
)

// Member is the member that the paths report on.
type Member interface {
	// Read reads a key, confirmed by a quorum or from this member alone.
	Read(ctx context.Context, linearizable bool) error
	Alarms() []*pb.AlarmMember
	Status() memberinfo.Status
}

// Versions are the versions that a member reports. Clients choose features by them,
// and parse each as three numbers.
type Versions struct {
	Server  string `json:"etcdserver"`
	Cluster string `json:"etcdcluster"`
	Storage string `json:"storage"`
}

// Options are the options of Register.
type Options struct {
	Versions func() Versions
	Pprof    bool // default: not served
}

// Register registers all paths.
func Register(mux *http.ServeMux, o Options, m Member, metrics http.Handler, r *metric.Registry) {
	RegisterMonitoring(mux, m, metrics, r)
	mux.HandleFunc("/version", onlyGet(func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, o.Versions()) }))
	mux.HandleFunc("/debug/vars", func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, vars(m.Status())) })
	if o.Pprof {
		export.RegisterProfiles(mux)
	}
}

// RegisterMonitoring registers the paths that the separate listener for metrics serves
// too.
func RegisterMonitoring(mux *http.ServeMux, m Member, metrics http.Handler, r *metric.Registry) {
	mux.Handle("/metrics", metrics)
	registerHealth(mux, m, newHealthMetrics(r))
}

func writeJSON(w http.ResponseWriter, v any) {
	b, err := json.Marshal(v)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(b)
}

func onlyGet(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			w.Header().Set("Allow", http.MethodGet)
			http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
			return
		}
		h(w, r)
	}
}

// vars returns what etcd publishes through package expvar. That package has a global
// table, which would not allow several members in one process.
func vars(s memberinfo.Status) map[string]any {
	var mem runtime.MemStats
	runtime.ReadMemStats(&mem)
	role := "StateFollower"
	if s.Leader == s.Member {
		role = "StateLeader"
	}
	_, limit := host.OpenFiles()
	return map[string]any{
		"cmdline":               os.Args[:1], // arguments may contain passwords
		"memstats":              &mem,
		"file_descriptor_limit": limit,
		"raft.status": map[string]any{
			"id":        fmt.Sprintf("%x", uint64(s.Member)),
			"term":      s.Term,
			"commit":    s.Committed,
			"applied":   s.Applied,
			"lead":      fmt.Sprintf("%x", uint64(s.Leader)),
			"raftState": role,
		},
	}
}
