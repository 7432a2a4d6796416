package queues

import (
	"context"
	"testing"
	"time"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// A job needs three transactions: its enqueue, its claim and its acknowledgment. Each other member may add one empty claim, however many
// proxies have an idle worker.
func TestQueue_IdleProxiesDoNotMultiplyTheCostOfAJob(t *testing.T) {
	const members, proxies, jobs = 3, 12, 20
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
		transactions := func() float64 { return c.Total("etcd_mvcc_txn_total") / members }
		before := transactions()
		for i := range jobs {
			must(t, errorOf(producer.Enqueue(within(t), "mail", nil, nil)))
			time.Sleep(200 * time.Millisecond)
			if len(handled) != i+1 {
				t.Fatalf("%d of %d jobs were handled", len(handled), i+1)
			}
		}
		each := (transactions() - before) / jobs
		t.Logf("a job costs %.1f transactions", each)
		if each < 3 || each > 3+members-1 {
			t.Errorf("want from 3 to %d", 3+members-1)
		}
	})
}
