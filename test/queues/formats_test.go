package queues

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/client"
	connections "github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/feature/queue/worker"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestRequests_AreExecutedOnceAcrossTheUpgradeToFormat12(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Flags: []string{"--hold-format"}}, func(t *testing.T, c *cluster.Cluster) {
		const batch = `{"jobs":[{"max_length":1},{"body":"a"},{"body":"b"}]}`
		u, m := c.User(), c.Members[0]
		as := func(id string) cluster.User { return u.With("Idempotency-Key", id) }
		as("single").Want("POST queues/q", "first", 201, `"id":1,`)
		as("batch").Match("POST queues/q/jobs", batch, 200, `"refused".*"added","id":2.*"added","id":3`)
		claim := as("take").Want("POST queues/q/take?ttl=600", "", 200, "first").Claim("q")

		m.Flags = append(m.Flags, "--hold-format=false")
		m.Restart()
		m.AwaitLog("raised the format", "format=12")
		as("single").Want("POST queues/q", "first", 200, `"id":1,`)
		if again := as("take").Want("POST queues/q/take?ttl=600", "", 200, "first").Claim("q"); again != claim {
			t.Errorf("the repeated take has the claim %s, want %s", again, claim)
		}
		for range 3 {
			u.Want("DELETE "+claim, "", 204, "")
			if r := u.Send("POST queues/q/take", ""); r.Status == 200 {
				claim = r.Claim("q")
			}
		}
		as("batch").Match("POST queues/q/jobs", batch, 200, `"added","id":4.*"duplicate","id":2.*"duplicate","id":3`)
		as("batch").Match("POST queues/q/jobs", batch, 200, `"duplicate","id":4.*"duplicate","id":2.*"duplicate","id":3`)
		u.Want("GET queues/q", "", 200, `"total":4,`)
	})
}

func TestBatch_RejectsTheRequestIDOfAnother(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		u := c.User().With("Idempotency-Key", "k")
		u.Want("POST queues/q/jobs", `{"jobs":[{"body":"a"},{"body":"b"}]}`, 200, `"id":2`)
		u.Want("POST queues/q/jobs", `{"jobs":[{"body":"a"},{"body":"c"}]}`, 400, "different request")
		u.Want("GET queues/q", "", 200, `"total":2,`)
	})
}

// The second request of a producer has automatic keys. Its first attempt has no response, and the next one reaches a promoted standby.
func TestEnqueue_AddsAutomaticJobsOnceAcrossACutover(t *testing.T) {
	for name, test := range map[string]struct {
		isExecuted, isCompacted bool
		keys                    int64 // below ids/
	}{
		"the request is lost":      {keys: 3},
		"the response is lost":     {isExecuted: true, keys: 1},
		"the history is compacted": {isExecuted: true, isCompacted: true, keys: 1},
	} {
		t.Run(name, func(t *testing.T) {
			cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
				ctx, standby, calls := t.Context(), c.StartStandby(), 0
				u, store := standby.User(), standby.User().Client()
				loseSecond := func(ctx context.Context, method string, in, out any, cc *grpc.ClientConn, next grpc.UnaryInvoker, o ...grpc.CallOption) error {
					if method != queuepb.Queues_Enqueue_FullMethodName {
						return next(ctx, method, in, out, cc, o...)
					}
					if calls++; calls != 2 {
						return next(ctx, method, in, out, cc, o...)
					}
					if test.isExecuted {
						must(t, next(ctx, method, in, out, cc, o...))
					}
					must(t, standby.Promote(false))
					c.Members[0].RedirectTo(standby)
					c.Members[0].Kill()
					for i := 0; test.isExecuted && i < 2; i++ { // only the history still has the first of the two jobs
						u.Want("DELETE "+u.Want("POST queues/q/take", "", 200, "").Claim("q"), "", 204, "")
					}
					if test.isCompacted {
						u.Run("compaction " + u.Revision())
					}
					return status.Error(codes.Unavailable, "lost")
				}
				conn, err := connections.Open(clientv3.Config{
					Endpoints: c.URLs()[:1], Context: c.Network(), DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(loseSecond)},
				})
				must(t, err)
				defer conn.Close()
				job := func() *queuepb.Job { return &queuepb.Job{Attempts: 1, LengthMax: 9} }
				must(t, errorOf(worker.Enqueue(ctx, conn, "q", job(), time.Minute)))

				for i, o := range worker.EnqueueAll(ctx, conn, "q", []*queuepb.Job{job(), job()}, worker.BatchOptions{Limit: 30 * time.Second}) {
					if o.Uncertain != test.isCompacted || (!o.Uncertain && (o.Err != nil || o.ID != int64(2+i))) {
						t.Errorf("job %d has the outcome %+v", i, o)
					}
				}
				u.Want("GET queues/q", "", 200, `"total":3,`)
				keys, err := store.Get(ctx, "/kvorum/queues/q/ids/", clientv3.WithPrefix())
				must(t, err)
				if keys.Count != test.keys {
					t.Errorf("the queue has %d deduplication IDs, want %d", keys.Count, test.keys)
				}
			})
		})
	}
}

func TestWorker_NeedsOneCommandForEachJobOfABacklog(t *testing.T) {
	const jobs = 100
	for flag, want := range map[string]int{"--hold-format": 2 * jobs, "--hold-format=false": jobs + 1} {
		t.Run(flag, func(t *testing.T) {
			cluster.Virtual(t, cluster.Options{Flags: []string{flag}, Proxy: true, Namespace: "/team"}, func(t *testing.T, c *cluster.Cluster) {
				const applied = "etcd_server_proposals_applied_total"
				p := c.User().Client()
				must(t, errorOf(p.EnqueueAll(within(t), "q", numbered(jobs))))
				before := c.Total(applied)
				ctx, stop := context.WithCancel(within(t))
				defer stop()
				var bodies []string
				must(t, p.Work(ctx, "q", func(_ context.Context, j client.Job) error {
					if bodies = append(bodies, string(j.Body)); len(bodies) == jobs {
						time.AfterFunc(100*time.Millisecond, stop)
					}
					return nil
				}, nil))
				if entries := int(c.Total(applied) - before); entries < want || entries > want+10 { // leases, and the leader's times
					t.Errorf("%d jobs have taken %d entries, want about %d", jobs, entries, want)
				}
				for i, body := range bodies {
					if body != fmt.Sprint(i+1) {
						t.Fatalf("the worker has received %s", strings.Join(bodies, " "))
					}
				}
				c.User().Want("GET queues/q", "", 200, `"waiting":0,"claimed":0,`)
			})
		})
	}
}
