package queues

import (
	"io"
	"math"
	"net/http"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// On virtual time, only the network takes time. So the duration of an operation shows its round trips and quorum rounds.
func TestRecipes_RoundTripsAndQuorumRounds(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		ctx, leader := within(t), c.Leader()
		for _, m := range c.Others(leader) {
			m.Host.SetDistance(10 * time.Millisecond)
		}
		c.Clients.SetDistance(60 * time.Millisecond)
		p := leader.User().Client()
		web := &http.Client{Transport: &http.Transport{DialContext: c.Dial}}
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
			r, err := web.Post(leader.URL+"/api/v1/queues/mail", "text/plain", nil)
			must(t, err)
			defer r.Body.Close()
			return errorOf(io.ReadAll(r.Body))
		})
		receipts := make(chan string, 5)
		expect("a take", 1, func() error {
			r, err := web.Post(leader.URL+"/api/v1/queues/mail/take", "", nil)
			must(t, err)
			receipts <- r.Header.Get("Kvorum-Receipt")
			return r.Body.Close()
		})
		expect("an acknowledgment", 1, func() error {
			q, _ := http.NewRequest(http.MethodDelete, leader.URL+"/api/v1/queues/mail/claims/"+<-receipts, nil)
			r, err := web.Do(q)
			must(t, err)
			if r.StatusCode != http.StatusNoContent {
				t.Errorf("an acknowledgment has the status %d", r.StatusCode)
			}
			return r.Body.Close()
		})
	})
}
