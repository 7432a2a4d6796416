package queues

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// costOfAJob returns the calls that a job causes at the members, and its transactions, while each proxy has an idle worker.
func costOfAJob(t *testing.T, members, proxies int) (calls, transactions float64) {
	const jobs, interval = 20, 200 * time.Millisecond
	cluster.Virtual(t, cluster.Options{Members: members}, func(t *testing.T, c *cluster.Cluster) {
		handled := make(chan struct{}, jobs)
		for range proxies {
			p := c.StartProxy("").User().Client()
			defer cluster.KeepRunning(t, "a worker", func(ctx context.Context) error {
				return p.Work(ctx, "mail", func(context.Context, client.Job) error { handled <- struct{}{}; return nil }, nil)
			})()
		}
		producer := c.User().Client()
		time.Sleep(time.Second)
		measure := func(sign float64) {
			calls += sign * c.Total("grpc_server_started_total") / jobs
			transactions += sign * c.Total("etcd_mvcc_txn_total") / float64(members) / jobs
		}
		measure(+1) // subtracts what the same time costs without jobs, such as the health checks of the proxies
		time.Sleep(jobs * interval)
		measure(-2)
		for i := range jobs {
			must(t, errorOf(producer.Enqueue(within(t), "mail", nil, nil)))
			time.Sleep(interval)
			if len(handled) != i+1 {
				t.Fatalf("%d of %d jobs were handled", len(handled), i+1)
			}
		}
		measure(+1)
		t.Logf("with %d proxies, a job costs %.1f calls and %.1f transactions", proxies, calls, transactions)
	})
	return calls, transactions
}

// A job needs three transactions: its enqueue, its claim and its acknowledgment. Each other member may add one empty claim, however many
// proxies have an idle worker.
func TestQueue_IdleProxiesDoNotMultiplyTheCostOfAJob(t *testing.T) {
	const members, few, many = 3, 2, 20
	base, _ := costOfAJob(t, members, few)
	calls, transactions := costOfAJob(t, members, many)
	if each := (calls - base) / (many - few); base < 3 || each > 1 {
		t.Errorf("an idle proxy adds %.1f calls to the %.1f of a job", each, base)
	}
	if transactions < 2.99 || transactions > 3.01+members-1 {
		t.Errorf("want from 3 to %d transactions", 3+members-1)
	}
}

func TestProxy_WaitingWorkersLeaveStreamsForOtherCalls(t *testing.T) {
	for _, queues := range []int{1, 5} {
		t.Run(fmt.Sprint(queues, " queues"), func(t *testing.T) { waitWithFewStreams(t, queues) })
	}
}

func waitWithFewStreams(t *testing.T, queues int) {
	const workers = 150
	cluster.Virtual(t, cluster.Options{Proxy: true, Flags: []string{"--max-concurrent-streams=100"}}, func(t *testing.T, c *cluster.Cluster) {
		u, began := c.Proxy.User(), time.Now()
		var waiting sync.WaitGroup
		for i := range workers {
			waiting.Go(func() { u.Want(fmt.Sprintf("POST queues/q%d/take?wait=1m", i%queues), "", 200, "job") })
		}
		time.Sleep(time.Second)
		u.Want("POST queues/q0/take?wait=2s", "", 204, "")
		for i := range workers {
			u.Want(fmt.Sprint("POST queues/q", i%queues), "job", 201, "")
		}
		waiting.Wait()
		if took := time.Since(began); took < 3*time.Second || took > 5*time.Second {
			t.Errorf("the jobs were taken after %v", took)
		}
	})
}

func TestProxy_TakeOutlastsItsMember(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3, Proxy: true}, func(t *testing.T, c *cluster.Cluster) {
		u, began := c.Proxy.User(), time.Now()
		var waiting sync.WaitGroup
		waiting.Go(func() {
			u.Want("POST queues/empty/take?wait=25s", "", 204, "")
			if took := time.Since(began); took < 25*time.Second || took > 27*time.Second {
				t.Errorf("a wait of 25 s has taken %v", took)
			}
		})
		waiting.Go(func() {
			r := u.With("Idempotency-Key", "take").Want("POST queues/mail/take?wait=25s&ttl=4", "", 200, "job")
			var waited int64
			_, _ = fmt.Sscan(r.Header.Get("Kvorum-Waited-Ms"), &waited)
			if age := time.Since(began) - time.Duration(waited)*time.Millisecond; age < 0 || age > time.Second {
				t.Errorf("the claim seems to be %v old", age)
			}
			if result := r.Header.Get("Kvorum-Idempotency"); result != "executed" {
				t.Errorf("the take was %q", result)
			}
		})
		for _, m := range c.Members {
			time.Sleep(3 * time.Second)
			m.Restart()
		}
		u.Want("POST queues/mail", "job", 201, "")
		waiting.Wait()
	})
}
