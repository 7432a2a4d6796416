package scenarios

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// send returns the status and body of a request to /api/v1, or the error. headers are names and values.
func (c *cluster) send(user, method, url, path string, headers ...string) string {
	q, _ := http.NewRequest(method, url+"/api/v1/"+path, nil)
	if user != "" {
		q.SetBasicAuth(user, user)
	}
	for i := 0; i < len(headers); i += 2 {
		q.Header.Set(headers[i], headers[i+1])
	}
	r, err := (&http.Client{Transport: c.web.Transport, Timeout: time.Minute}).Do(q)
	if err != nil {
		return err.Error()
	}
	defer r.Body.Close()
	body, _ := io.ReadAll(r.Body)
	return fmt.Sprintf("%d %s%s", r.StatusCode, body, r.Header.Get("Kvorum-Idempotency"))
}

func (c *cluster) expect(response string, parts ...string) {
	c.t.Helper()
	for _, part := range parts {
		if !strings.Contains(response, part) {
			c.t.Errorf("%q lacks %q", response, part)
		}
	}
}

// repeatedly calls do until stop is called.
func repeatedly(pause time.Duration, do func()) (stop func()) {
	var stopped atomic.Bool
	var running sync.WaitGroup
	running.Go(func() {
		for ; !stopped.Load(); time.Sleep(pause) {
			do()
		}
	})
	return func() {
		stopped.Store(true)
		running.Wait()
	}
}

func TestQueue_DistantHostsAreNotStarved(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		time.Sleep(5 * time.Second) // the cluster raises its format
		leader := c.leader()
		distant, proxy := c.others(leader)[0], c.startProxy("")
		distant.host.SetDistance(30 * time.Millisecond)
		c.proxy.SetDistance(30 * time.Millisecond)
		defer repeatedly(10*time.Millisecond, func() {
			c.expect(c.send("", "POST", leader.url, "queues/mail"), "201 ")
			c.expect(c.send("", "POST", leader.url, "queues/mail/take"), "200 ")
		})()
		for _, url := range []string{distant.url, proxy} {
			for _, q := range [][2]string{{"", "201 "}, {"?id=" + url, "201 "}, {"/take", "200 "}} {
				began := time.Now()
				c.expect(c.send("", "POST", url, "queues/mail"+q[0]), q[1])
				if time.Since(began) > 1500*time.Millisecond {
					t.Errorf("%q at %s has taken %v", q[0], url, time.Since(began))
				}
			}
		}
	})
}

func TestQueue_CompetingProducersDoNotFillItsQuota(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		time.Sleep(5 * time.Second)
		leader := c.leader()
		urls := []string{c.others(leader)[0].url, c.others(leader)[1].url, c.startProxy("")}
		const rounds, keysOfJob, spare = 30, 2, 10
		keys := rounds*len(urls)*keysOfJob + spare
		c.expect(c.send("", "PUT", leader.url, fmt.Sprint("quotas/prefix?prefix=/kvorum/queues/mail/&keys=", keys)), "20")
		for range rounds {
			var producers sync.WaitGroup
			for _, url := range urls {
				producers.Go(func() { c.expect(c.send("", "POST", url, "queues/mail"), "201 ") })
			}
			producers.Wait()
		}
	})
}

func TestQueue_ProducersDoNotNoticeAFrozenLeader(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		time.Sleep(5 * time.Second)
		leader, proxy := c.leader(), c.startProxy("")
		var jobs atomic.Int64
		var stops []func()
		for _, url := range []string{c.others(leader)[0].url, c.others(leader)[1].url, proxy} {
			stops = append(stops, repeatedly(100*time.Millisecond, func() {
				c.expect(c.send("", "POST", url, fmt.Sprint("queues/mail?id_ttl=15&id=", jobs.Add(1))), `{"id":`)
			}), repeatedly(100*time.Millisecond, func() {
				jobs.Add(1)
				c.expect(c.send("", "POST", url, "queues/mail"), "201 ")
			}))
		}
		time.Sleep(time.Second)
		thaw := leader.freeze()
		time.Sleep(4 * time.Second)
		for _, stop := range stops {
			stop()
		}
		time.Sleep(time.Minute) // all keys expire
		thaw()
		time.Sleep(15 * time.Second)
		c.expect(c.send("", "GET", leader.url, "queues/mail"), fmt.Sprintf(`"waiting":%d,`, jobs.Load()))
	})
}

func TestQueue_ForwardedJobKeepsItsUserNamespaceAndRequestID(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		time.Sleep(5 * time.Second)
		follower, proxy := c.others(c.leader())[0].url, c.startProxy("/shop")
		c.enableUsers()
		time.Sleep(5 * time.Second)
		c.expect(c.send("shop", "POST", follower, "queues/mail?id=a"), "403 ", "--queue mail")
		c.expect(c.send("", "POST", follower, "queues/mail?id=a"), "401 ")

		post := func(query, id string) string {
			return c.send("shop", "POST", proxy, "queues/mail?"+query, "Idempotency-Key", id)
		}
		c.expect(post("id=a&id_ttl=1", "first"), `201 {"id":1,`, "executed")
		c.expect(post("id=b", "first"), "400 ")
		c.expect(post("id=c&max_length=1", "second"), "429 ", "queue-length")
		for range 2 { // with and without the key
			c.expect(post("id=a&id_ttl=1", "first"), `200 {"id":1,`, "repeated")
			time.Sleep(5 * time.Second)
		}
		c.expect(c.send("shop", "POST", proxy, "queues/mail/take"), "200 ")
		claims, err := c.program("root", follower).Get(within(t), "/shop/kvorum/queues/mail/claims/", clientv3.WithPrefix())
		must(t, err)
		if claims.Count != 1 {
			t.Errorf("%d claims in the namespace", claims.Count)
		}

		c.expect(c.send("root", "PUT", follower, "quotas/prefix?prefix=/kvorum/queues/small/&keys=1"), "20")
		c.expect(c.send("root", "POST", follower, "queues/small?id=a"), "429 ")
	})
}

func TestPoller_IsRenewedByHeartbeats(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		for _, url := range []string{c.members[0].url, c.startProxy("/team")} {
			const poll = "folder?prefix=/app/&machine=m&process=p&wait=18"
			_, version, _ := strings.Cut(c.send("", "POST", url, poll), `"version":"`)
			version, _, _ = strings.Cut(version, `"`)
			var polling sync.WaitGroup
			polling.Go(func() { c.expect(c.send("", "POST", url, poll+"&version="+version), "200 ") })
			time.Sleep(time.Second)
			costs := func() float64 {
				return c.total(`grpc_server_started_total{grpc_method="LeaseKeepAlive"`) + c.total("etcd_debugging_server_lease_expired_total")
			}
			before := costs()
			time.Sleep(15 * time.Second)
			if costs() != before {
				t.Errorf("%s has sent the whole report again, or has let it expire", url)
			}
			polling.Wait()
			c.expect(c.send("", "POST", url, poll+"&stopping=true&version="+version), "200 ")
		}
	})
}
