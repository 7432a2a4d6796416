package queues

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestQueue_DistantHostsAreNotStarved(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3, Proxy: true}, func(t *testing.T, c *cluster.Cluster) {
		leader := c.Leader()
		distant := c.Others(leader)[0]
		distant.Host.SetDistance(30 * time.Millisecond)
		c.Proxy.Host.SetDistance(30 * time.Millisecond)
		defer cluster.Repeatedly(10*time.Millisecond, func() {
			leader.User().Want("POST queues/mail", "", 201, "")
			leader.User().Want("POST queues/mail/take", "", 200, "")
		})()
		for _, u := range []cluster.User{distant.User(), c.Proxy.User()} {
			for _, q := range []struct {
				suffix string
				status int
			}{{"", 201}, {"?id=" + u.Addr(), 201}, {"/take", 200}} {
				began := time.Now()
				u.Want("POST queues/mail"+q.suffix, "", q.status, "")
				if time.Since(began) > 1500*time.Millisecond {
					t.Errorf("%q at %s has taken %v", q.suffix, u.Addr(), time.Since(began))
				}
			}
		}
	})
}

// besideLeader returns a user at each host that does not lead.
func besideLeader(c *cluster.Cluster) []cluster.User {
	followers := c.Others(c.Leader())
	return []cluster.User{followers[0].User(), followers[1].User(), c.Proxy.User()}
}

func TestQueue_CompetingProducersDoNotFillItsQuota(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3, Proxy: true}, func(t *testing.T, c *cluster.Cluster) {
		users := besideLeader(c)
		const rounds, keysOfJob, spare = 30, 2, 10
		c.Admin().Run(fmt.Sprint("quota set /kvorum/queues/mail/ --keys ", rounds*len(users)*keysOfJob+spare))
		for range rounds {
			var producers sync.WaitGroup
			for _, u := range users {
				producers.Go(func() { u.Want("POST queues/mail", "", 201, "") })
			}
			producers.Wait()
		}
	})
}

func TestQueue_ProducersDoNotNoticeAFrozenLeader(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3, Proxy: true}, func(t *testing.T, c *cluster.Cluster) {
		leader := c.Leader()
		var jobs atomic.Int64
		var stops []func()
		for _, u := range besideLeader(c) {
			stops = append(stops, cluster.Repeatedly(100*time.Millisecond, func() {
				if r := u.Send(fmt.Sprint("POST queues/mail?id_ttl=15&id=", jobs.Add(1)), ""); r.Field("id") == "" {
					t.Errorf("a job with an ID: %d %s", r.Status, r.Body)
				}
			}), cluster.Repeatedly(100*time.Millisecond, func() {
				jobs.Add(1)
				u.Want("POST queues/mail", "", 201, "")
			}))
		}
		time.Sleep(time.Second)
		thaw := leader.Freeze()
		time.Sleep(4 * time.Second)
		for _, stop := range stops {
			stop()
		}
		time.Sleep(time.Minute) // all keys expire
		thaw()
		time.Sleep(15 * time.Second)
		leader.User().Want("GET queues/mail", "", 200, fmt.Sprintf(`"waiting":%d,`, jobs.Load()))
	})
}

func TestQueue_ForwardedJobKeepsItsUserNamespaceAndRequestID(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		follower, shop := c.Others(c.Leader())[0].User(), c.User().As("shop").ViaProxy("/shop")
		c.EnableUsers(map[string][]string{"shop": {"readwrite --prefix /shop/"}})
		time.Sleep(5 * time.Second)
		follower.As("shop").Want("POST queues/mail?id=a", "", 403, "--queue mail")
		follower.Want("POST queues/mail?id=a", "", 401, "")

		first, second := shop.With("Idempotency-Key", "first"), shop.With("Idempotency-Key", "second")
		postFirstJob := func(status int, want string) {
			t.Helper()
			r := first.Match("POST queues/mail?id=a&id_ttl=1", "", status, `^{"id":1,`)
			if got := r.Header.Get("Kvorum-Idempotency"); got != want {
				t.Errorf("the request was %q, want %q", got, want)
			}
		}
		postFirstJob(201, "executed")
		first.Want("POST queues/mail?id=b", "", 400, "")
		second.Want("POST queues/mail?id=c&max_length=1", "", 429, "queue-length")
		for range 2 { // with and without the key
			postFirstJob(200, "repeated")
			time.Sleep(5 * time.Second)
		}
		shop.Want("POST queues/mail/take", "", 200, "")
		root := follower.As("root")
		claims, err := root.Client().Get(within(t), "/shop/kvorum/queues/mail/claims/", clientv3.WithPrefix())
		must(t, err)
		if claims.Count != 1 {
			t.Errorf("%d claims in the namespace", claims.Count)
		}

		root.Run("quota set /kvorum/queues/small/ --keys 1")
		root.Want("POST queues/small?id=a", "", 429, "")
	})
}
