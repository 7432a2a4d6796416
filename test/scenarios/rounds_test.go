package scenarios

import (
	"io"
	"math"
	"net/http"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
)

// On virtual time, only the network takes time. So the duration of an operation shows its round trips and quorum rounds.
func TestRecipes_RoundTripsAndQuorumRounds(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		time.Sleep(5 * time.Second) // the cluster raises its format
		ctx, leader := within(t), c.leader()
		for _, m := range c.others(leader) {
			m.host.SetDistance(10 * time.Millisecond)
		}
		c.clients.SetDistance(60 * time.Millisecond)
		p := c.program("", leader.url)
		web := &http.Client{Transport: &http.Transport{DialContext: c.sockets.Dial}}
		defer web.CloseIdleConnections()
		// The fastest call opens no connection, and grants no lease that later jobs share.
		fastest := func(call func() error) time.Duration {
			best := time.Hour
			for range 5 {
				began := time.Now()
				must(t, call())
				best = min(best, time.Since(began))
			}
			return best
		}
		trip := fastest(func() error { return errorOf(p.Get(ctx, "k", clientv3.WithSerializable())) })
		round := fastest(func() error { return errorOf(p.Put(ctx, "k", "")) }) - trip
		expect := func(name string, rounds float64, call func() error) {
			if took := fastest(call); math.Round(float64(took-trip)/float64(round)) != rounds {
				t.Errorf("%s takes %v, want a round trip of %v and %v quorum rounds of %v", name, took, trip, rounds, round)
			}
		}

		held := make(chan *client.Lock, 5)
		expect("a lock", 1, func() error {
			l, err := p.Lock(ctx, time.Now().String(), nil)
			held <- l
			return err
		})
		expect("its release", 1, func() error { return (<-held).Unlock() })
		expect("an enqueue with a request ID", 1, func() error { return errorOf(p.Enqueue(ctx, "mail", nil, nil)) })
		expect("an enqueue without one", 1, func() error {
			r, err := web.Post(leader.url+"/api/v1/queues/mail", "text/plain", nil)
			must(t, err)
			defer r.Body.Close()
			return errorOf(io.ReadAll(r.Body))
		})
		receipts := make(chan string, 5)
		expect("a take", 1, func() error {
			r, err := web.Post(leader.url+"/api/v1/queues/mail/take", "", nil)
			must(t, err)
			receipts <- r.Header.Get("Kvorum-Receipt")
			return r.Body.Close()
		})
		expect("an acknowledgment", 1, func() error {
			q, _ := http.NewRequest(http.MethodDelete, leader.url+"/api/v1/queues/mail/claims/"+<-receipts, nil)
			r, err := web.Do(q)
			must(t, err)
			if r.StatusCode != http.StatusNoContent {
				t.Errorf("an acknowledgment has the status %d", r.StatusCode)
			}
			return r.Body.Close()
		})
	})
}

func TestWrites_FollowTheLeader(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		time.Sleep(5 * time.Second)
		p := c.program("", c.urls()...)
		defer repeatedly(100*time.Millisecond, func() { must(t, errorOf(p.Put(within(t), "k", ""))) })()
		for range 2 {
			time.Sleep(3 * time.Second)
			leader := c.leader()
			followers := &cluster{t: t, web: c.web, members: c.others(leader)}
			const puts = `grpc_server_started_total{grpc_method="Put"`
			before := followers.total(puts)
			time.Sleep(5 * time.Second)
			if n := followers.total(puts) - before; n > 0 {
				t.Errorf("the followers have received %v puts", n)
			}
			thaw := leader.freeze()
			time.Sleep(5 * time.Second)
			thaw()
		}
	})
}
