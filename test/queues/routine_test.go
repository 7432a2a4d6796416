package queues

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	connection "github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// deliverDuring keeps a queue busy while change runs, and requires that each job is delivered once. The jobs have one attempt and a
// long TTL, so no retry can hide a lost claim.
func deliverDuring(t *testing.T, u cluster.User, change func()) {
	var (
		added, repeated atomic.Int64
		delivered       sync.Map
	)
	p := u.Client()
	stopWorkers := cluster.KeepRunning(t, "the workers", func(ctx context.Context) error {
		return p.Work(ctx, "mail", func(_ context.Context, j client.Job) error {
			if _, seen := delivered.LoadOrStore(j.ID, true); seen {
				repeated.Add(1)
			}
			return nil
		}, &client.WorkOptions{Concurrency: 6, TTL: time.Hour})
	})
	var stops []func()
	for range 3 {
		stops = append(stops, cluster.Repeatedly(30*time.Millisecond, func() {
			if _, err := p.Enqueue(cluster.Within(t), "mail", nil, &client.EnqueueOptions{Attempts: 1}); err != nil {
				t.Error(err)
			}
			added.Add(1)
		}))
	}
	change()
	for _, stop := range stops {
		stop()
	}
	time.Sleep(20 * time.Second)
	stopWorkers()
	u.Want("GET queues/mail", "", 200, fmt.Sprintf(`"waiting":0,"claimed":0,"delayed":0,"dead":0,"total":%d,`, added.Load()))
	if repeated.Load() > 0 {
		t.Errorf("%d of %d jobs were delivered twice", repeated.Load(), added.Load())
	}
}

func TestQueue_LosesNoClaimWhenTheLeaderStopsOrCrashes(t *testing.T) {
	for name, end := range map[string]func(*cluster.Member){"stops": (*cluster.Member).Stop, "crashes": (*cluster.Member).Kill} {
		for _, proxy := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s,proxy=%v", name, proxy), func(t *testing.T) {
				cluster.Virtual(t, cluster.Options{Members: 3, Distant: true, Proxy: proxy}, func(t *testing.T, c *cluster.Cluster) {
					deliverDuring(t, c.User(), func() {
						for range 3 {
							time.Sleep(2 * time.Second)
							leader := c.Leader()
							end(leader)
							time.Sleep(time.Second)
							leader.Start()
						}
					})
				})
			})
		}
	}
}

func TestQueue_LosesNoClaimWhenAProxyStops(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3, Distant: true, Proxy: true}, func(t *testing.T, c *cluster.Cluster) {
		deliverDuring(t, c.User(), func() {
			for range 3 {
				time.Sleep(2 * time.Second)
				c.Proxy.Stop()
				c.Proxy.Start()
			}
		})
	})
}

// These workers send no request ID, and abandon a take as soon as its server fails a health check.
func TestTake_WithoutAnIDLosesNoClaimWhenItsServerStops(t *testing.T) {
	const workers, jobs = 8, 250
	take := apiclient.Request{Method: http.MethodPost, Path: "queues/mail/take", Query: url.Values{"ttl": {"1h"}}, Idempotent: true}
	for _, proxy := range []bool{false, true} {
		t.Run(fmt.Sprintf("proxy=%v", proxy), func(t *testing.T) {
			cluster.Virtual(t, cluster.Options{Members: 3, Distant: true, Proxy: proxy}, func(t *testing.T, c *cluster.Cluster) {
				u, first := c.User(), &c.Leader().Server
				other := c.Members[slices.IndexFunc(c.Members, func(m *cluster.Member) bool { return m.URL != first.URL })]
				if proxy {
					first = &c.Proxy.Server
				}
				config := u.At(first.URL, other.URL).Config()
				config.Logger = zap.NewNop()
				producer := u.Client()
				for range jobs {
					must(t, errorOf(producer.Enqueue(within(t), "mail", nil, &client.EnqueueOptions{Attempts: 1})))
				}
				var received atomic.Int64
				var stops []func()
				for range workers {
					conn, err := connection.Open(config)
					must(t, err)
					defer conn.Close()
					stops = append(stops, cluster.Repeatedly(time.Millisecond, func() {
						if r, _ := conn.API.Do(t.Context(), take); r.Status == http.StatusOK {
							received.Add(1)
						}
					}))
					time.Sleep(500 * time.Millisecond / workers) // spreads their health checks
				}
				time.Sleep(time.Second)
				first.Stop()
				time.Sleep(time.Second)
				for _, stop := range stops {
					stop()
				}
				first.Start()
				u.Want("GET queues/mail", "", 200, fmt.Sprintf(`"claimed":%d,`, received.Load()))
			})
		})
	}
}

func TestWorker_LosesNoAttemptWhenItStopsDuringATake(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3, Distant: true}, func(t *testing.T, c *cluster.Cluster) {
		u := c.User()
		p := u.Client()
		u.Run("enqueue mail job --attempts 1")
		for limit := 20 * time.Millisecond; limit < 300*time.Millisecond; limit += 20 * time.Millisecond {
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			_ = p.Work(ctx, "mail", func(ctx context.Context, _ client.Job) error { <-ctx.Done(); return ctx.Err() }, nil)
			cancel()
			time.Sleep(time.Second)
			u.Want("GET queues/mail", "", 200, `"waiting":1,"claimed":0,"delayed":0,"dead":0`)
		}
	})
}

func TestTake_RepeatedOverHTTPGetsTheSameClaim(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3, Proxy: true}, func(t *testing.T, c *cluster.Cluster) {
		c.User().Run("enqueue mail job --attempts 1")
		first := c.Members[0].User().With("Idempotency-Key", "take").Want("POST queues/mail/take", "", 200, "job")
		again := c.User().With("Idempotency-Key", "take").Want("POST queues/mail/take?wait=1m", "", 200, "job")
		if again.Claim("mail") != first.Claim("mail") || again.Header.Get("Kvorum-Idempotency") != "repeated" {
			t.Errorf("%v, then %v", first.Header, again.Header)
		}

		const writes = "kvorum_write_duration_seconds_count"
		before := c.Total(writes)
		c.User().With("Idempotency-Key", "idle").Want("POST queues/mail/take?wait=10s", "", 204, "")
		if n := c.Total(writes) - before; n > 0 {
			t.Errorf("an idle worker has caused %v writes", n)
		}
	})
}

func TestEnqueue_DistantProducersDoNotWaitForEachOther(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3, Distant: true}, func(t *testing.T, c *cluster.Cluster) {
		grants := map[string][]string{}
		for i := range 12 {
			grants[fmt.Sprint("team", i)] = []string{"readwrite --queue mail"}
		}
		c.EnableUsers(grants)
		var (
			jobs, late atomic.Int64
			stops      []func()
		)
		for name := range grants {
			u := c.Members[len(stops)%3].User().As(name)
			stops = append(stops, cluster.Repeatedly(time.Millisecond, func() {
				began := time.Now()
				u.Want(fmt.Sprint("POST queues/mail?id=", jobs.Add(1)), "", 201, "")
				if time.Since(began) > 2*time.Second {
					late.Add(1)
				}
			}))
		}
		time.Sleep(3 * time.Second)
		successor := c.Others(c.Leader())[0]
		c.Admin().Run("move-leader " + successor.Name)
		time.Sleep(3 * time.Second)
		for _, stop := range stops {
			stop()
		}
		// A write takes up to 120 ms. One transaction at a time would add at most 100 jobs.
		if jobs.Load() < 400 || late.Load() > 0 {
			t.Errorf("%d jobs in 6 s, of which %d have taken over 2 s", jobs.Load(), late.Load())
		}
	})
}

func TestWorker_AcknowledgesAfterALongOutage(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		u := c.User()
		p := u.Client()
		u.Run("enqueue mail job")
		var runs atomic.Int64
		began, down := make(chan struct{}), make(chan struct{})
		defer cluster.KeepRunning(t, "the worker", func(ctx context.Context) error {
			return p.Work(ctx, "mail", func(context.Context, client.Job) error {
				if runs.Add(1) == 1 {
					close(began)
				}
				<-down
				return nil
			}, &client.WorkOptions{TTL: 10 * time.Second})
		})()
		<-began
		c.Members[0].Stop()
		close(down)
		time.Sleep(time.Minute)
		c.Members[0].Start()
		time.Sleep(time.Minute)
		u.Want("GET queues/mail", "", 200, `"waiting":0,"claimed":0`)
		if runs.Load() != 1 {
			t.Errorf("the job has run %d times", runs.Load())
		}
	})
}

func TestDelay_EndsAtItsOriginalTimeAfterACutover(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Proxy: true}, func(t *testing.T, c *cluster.Cluster) {
		u := c.User()
		standby := c.StartStandby()
		u.Run("enqueue mail retried")
		claim := u.Want("POST queues/mail/take", "", 200, "").Claim("mail")
		began := time.Now()
		u.Want("POST "+claim+"/release?delay=60", "", 200, "")
		u.Run("enqueue mail new --delay 60s")
		time.Sleep(45 * time.Second)
		cluster.Must(t, standby.Promote(false))
		for range 2 {
			job := standby.User().Want("POST queues/mail/take?wait=100s", "", 200, "")
			if late := time.Since(began) - time.Minute; late < 0 || late > 4*time.Second {
				t.Errorf("the %s job is %v late", job.Body, late)
			}
		}
	})
}

func TestQueues_ListsATeamsQueuesAmongManyOthers(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		var others []clientv3.Op
		for i := range 1500 {
			others = append(others, clientv3.OpPut(fmt.Sprintf("/kvorum/queues/a%d/last", i), "1"))
		}
		cluster.Must(t, cluster.ErrorOf(c.Store().Txn(cluster.Within(t)).Then(others...).Commit()))
		c.EnableUsers(map[string][]string{"shop": {"readwrite --queue shop-mail", "read --prefix /kvorum/queues/shop-", "write --queue a1"}})
		c.Admin().RunAll("enqueue shop-mail job", "enqueue shop-orders job")
		for _, u := range []cluster.User{c.User().As("shop"), c.User().As("shop").ViaProxy("")} {
			const reads = `grpc_server_started_total{grpc_method="Range"`
			before := c.Total(reads)
			u.Match("GET queues", "", 200, `^{"queues":\[{"name":"shop-mail",[^{]*{"name":"shop-orders",[^{]*"complete":true`)
			if n := c.Total(reads) - before; n > 50 {
				t.Errorf("the list has taken %v reads", n)
			}
		}
	})
}

func TestQueue_WorksByGRPCAloneAndIsAudited(t *testing.T) {
	log := filepath.Join(t.TempDir(), "audit.log")
	options := cluster.Options{Flags: []string{"--console=off", "--audit-log=writes", "--audit-log-file=" + log}}
	cluster.Virtual(t, options, func(t *testing.T, c *cluster.Cluster) {
		c.EnableUsers(map[string][]string{"shop": {"readwrite --queue mail"}})
		u := c.User().As("shop")
		u.Run("enqueue mail secret --id order")
		u.Exits(1, "is full", "enqueue mail secret --max-length 1")
		u.Exits(10, "--queue other", "enqueue other secret")

		ctx, cancel := context.WithCancel(cluster.Within(t))
		defer cancel()
		cluster.Must(t, u.Client().Work(ctx, "mail", func(held context.Context, j client.Job) error {
			if j.Attempt == 1 {
				return os.ErrDeadlineExceeded
			}
			time.Sleep(10 * time.Second) // longer than the TTL
			defer cancel()
			return context.Cause(held)
		}, &client.WorkOptions{TTL: 5 * time.Second}))
		if keys := c.Admin().Run("get --prefix --keys-only /kvorum/queues/mail/jobs/"); keys != "" {
			t.Errorf("the job is not done: %s", keys)
		}
		c.Members[0].Stop()
	})

	records, err := os.ReadFile(log)
	cluster.Must(t, err)
	for _, want := range [][]string{
		{`"user":"shop"`, "KV/Txn", "mail/body/000000000000001", "mail/ids/order", `"OK"`},
		{`"user":"shop"`, "KV/Txn", "mail/jobs/000000000000001", "mail/claims/000000000000001", `"OK"`},
		{`"user":"shop"`, "queues/other/", "PermissionDenied"},
	} {
		found := false
		for line := range strings.Lines(string(records)) {
			lacks := func(part string) bool { return !strings.Contains(line, part) }
			found = found || !slices.ContainsFunc(want, lacks)
		}
		if !found || strings.Contains(string(records), "secret") {
			t.Errorf("no record has %q, or one has the job's bytes:\n%s", want, records)
		}
	}
}
