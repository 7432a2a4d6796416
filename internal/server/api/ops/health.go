package ops

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// check is a part of a probe.
type check struct {
	name string
	pass func(ctx context.Context, m Member) error
}

// electionGrace is how long a readiness probe waits for a leader. Kubernetes gives a probe one second by default.
const electionGrace = 500 * time.Millisecond

var (
	serializableRead = check{"serializable_read", func(ctx context.Context, m Member) error { return m.Read(ctx, false) }}
	linearizableRead = check{"linearizable_read", func(ctx context.Context, m Member) error {
		if m.Status().Stale {
			return fault.ReplicaStale // the read would wait for its timeout
		}
		if m.Status().Leader != 0 {
			return m.Read(ctx, true)
		}
		ctx, cancel := context.WithTimeout(ctx, electionGrace)
		defer cancel()
		err := m.Read(ctx, true)
		if errors.Is(err, context.DeadlineExceeded) {
			return fault.NoLeader
		}
		return err
	}}
	dataCorruption = check{"data_corruption", func(_ context.Context, m Member) error {
		for _, a := range m.Alarms() {
			if a.Alarm == pb.AlarmType_CORRUPT {
				return errors.New("alarm activated: CORRUPT")
			}
		}
		return nil
	}}
	progress = check{"progress", func(_ context.Context, m Member) error {
		if stall := m.Status().Stall; stall != "" {
			return fmt.Errorf("%s stalled", stall)
		}
		return nil
	}}
	raftLoop = check{"raft_loop", func(_ context.Context, m Member) error {
		if m.Status().Stuck {
			return errors.New("the Raft loop is stuck")
		}
		return nil
	}}
	nonLearner = check{"non_learner", func(_ context.Context, m Member) error {
		if s := m.Status(); s.Learner && !s.Replica {
			return errors.New("not supported for learner")
		}
		return nil
	}}
)

func registerHealth(mux *http.ServeMux, m Member, counts *healthMetrics) {
	mux.HandleFunc("/health", onlyGet(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		reason := unhealthy(r, m)
		if reason != "" {
			counts.unhealthy.Inc()
			http.Error(w, health("false", reason), http.StatusServiceUnavailable)
			return
		}
		counts.healthy.Inc()
		_, _ = w.Write([]byte(health("true", "")))
	}))
	registerProbe(mux, m, counts, "livez", serializableRead, raftLoop)
	registerProbe(mux, m, counts, "readyz", dataCorruption, serializableRead, linearizableRead, nonLearner, progress)
}

// health returns the body of /health. Its values are strings, since scripts compare the
// whole body.
func health(healthy, reason string) string {
	b, _ := json.Marshal(struct { // strings always encode
		Health string `json:"health"`
		Reason string `json:"reason"`
	}{healthy, reason})
	return string(b)
}

// unhealthy returns why this member should get no traffic, or "".
func unhealthy(r *http.Request, m Member) (reason string) {
	query := r.URL.Query()
	for _, a := range m.Alarms() {
		name := a.Alarm.String()
		if slices.Contains(query["exclude"], name) {
			continue
		}
		if _, known := pb.AlarmType_name[int32(a.Alarm)]; !known {
			name = "UNKNOWN"
		}
		return "ALARM " + name
	}
	if m.Status().Stale {
		return "REPLICA STALE"
	}
	local := query.Get("serializable") == "true"
	if !local && m.Status().Leader == 0 {
		return "RAFT NO LEADER"
	}
	if !local && m.Status().Stall != "" {
		return "RAFT NO PROGRESS"
	}
	if err := m.Read(r.Context(), !local); err != nil {
		return "RANGE ERROR:" + err.Error()
	}
	return ""
}

// registerProbe serves /<kind>, which runs all checks, and a path below it for each
// check.
func registerProbe(mux *http.ServeMux, m Member, counts *healthMetrics, kind string, checks ...check) {
	serve := func(w http.ResponseWriter, r *http.Request, checks []check) {
		var report strings.Builder
		failed := false
		for _, c := range checks {
			if err := c.pass(r.Context(), m); err != nil {
				failed = true
				fmt.Fprintf(&report, "[-]%s failed: %v\n", c.name, err)
				counts.check.With(kind, c.name).Set(0)
				counts.checks.With(kind, c.name, "error").Inc()
			} else {
				inEtcd := c.name != progress.name && c.name != raftLoop.name
				if inEtcd || r.URL.Path != "/"+kind { // scripts compare the report with etcd's
					fmt.Fprintf(&report, "[+]%s ok\n", c.name)
				}
				counts.check.With(kind, c.name).Set(1)
				counts.checks.With(kind, c.name, "success").Inc()
			}
		}
		if failed {
			http.Error(w, report.String(), http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		if r.URL.Query().Has("verbose") {
			_, _ = w.Write([]byte(report.String()))
		}
		_, _ = w.Write([]byte("ok\n"))
	}

	mux.HandleFunc("/"+kind, onlyGet(func(w http.ResponseWriter, r *http.Request) {
		excluded := r.URL.Query()["exclude"]
		serve(w, r, slices.DeleteFunc(slices.Clone(checks), func(c check) bool { return slices.Contains(excluded, c.name) }))
	}))
	for _, c := range checks {
		mux.HandleFunc("/"+kind+"/"+c.name, onlyGet(func(w http.ResponseWriter, r *http.Request) { serve(w, r, []check{c}) }))
	}
}
