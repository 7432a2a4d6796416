package queues

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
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

// The first attempt of a take may have claimed the last job through another proxy.
func TestQueue_RepeatedTentativeClaimReceivesItsJob(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		c.User().Run("enqueue mail job")
		member := queuepb.NewQueuesClient(c.User().Etcd().ActiveConnection())
		claim := func(id string) (*queuepb.ClaimResponse, error) {
			ctx := metadata.AppendToOutgoingContext(within(t), "kvorum-tentative", "1", requestid.Header, id)
			return member.Claim(ctx, &queuepb.ClaimRequest{Queue: "mail", Workers: []*queuepb.Worker{{Ttl: int64(time.Minute)}}})
		}
		must(t, errorOf(claim("first")))
		if r, err := claim("first"); len(r.GetClaims()) != 1 || !r.Repeated {
			t.Errorf("the repetition returns %v: %v", r, err)
		}
		if r, err := claim("other"); status.Code(err) != codes.NotFound {
			t.Errorf("another take returns %v: %v", r, err)
		}
	})
}
