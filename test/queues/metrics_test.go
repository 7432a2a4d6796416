package queues

import (
	"context"
	"testing"
	"time"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// etcd's alert on latency covers all unary methods, and fires above 0.15 s.
func TestMetrics_WaitingCallsAreNotSlow(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Flags: []string{"--metrics=extensive"}}, func(t *testing.T, c *cluster.Cluster) {
		u := c.User()
		p := u.Client()
		defer cluster.KeepRunning(t, "the worker", func(ctx context.Context) error {
			return p.Work(ctx, "mail", func(context.Context, client.Job) error { return nil }, nil)
		})()
		lease := func() string { return u.Want("POST /v3/lease/grant", `{"TTL": 30}`, 200, "").Field("ID") }
		u.Want("POST /v3/lock/lock", `{"name": "bA==", "lease": `+lease()+`}`, 200, "")
		time.Sleep(10 * time.Second)
		u.Want("POST /v3/lock/lock", `{"name": "bA==", "lease": `+lease()+`}`, 200, "") // waits for the first lease to expire

		if c.Total(`grpc_server_handled_total{grpc_code="OK",grpc_method="Take"`) == 0 {
			t.Error("no take has ended")
		}
		for _, method := range []string{"Take", "Lock"} {
			labels := `{grpc_method="` + method + `"`
			if seconds := c.Total("grpc_server_handling_seconds_sum" + labels); seconds > 0 {
				t.Errorf("the calls of %s count as %v s", method, seconds)
			}
		}
	})
}
