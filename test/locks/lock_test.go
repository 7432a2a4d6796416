package locks

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestLock_WaitOutlastsTTL(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		s := c.User()
		s.Want("POST locks/a?ttl=8", "", 200, "") // never renewed
		waited, _ := strconv.Atoi(s.Want("POST locks/a?ttl=5&wait=2m", "", 200, "").Field("waited_ms"))
		if waited == 0 {
			t.Error("the response does not say how long the request has waited")
		}
	})
}

func TestLock_CanceledRequestLeaves(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		s := c.User()
		s.Want("POST locks/a?ttl=600", "", 200, "")
		ctx, cancel := context.WithCancel(t.Context())
		go s.SendContext(ctx, "POST locks/a?ttl=600&wait=1h", "")
		s.Await("GET locks/a", `"waiting":1`)
		cancel()
		s.Await("GET locks/a", `"waiting":0`)
	})
}

func TestLock_WaiterLeavesWhenItsServerStops(t *testing.T) {
	for _, proxy := range []bool{false, true} {
		t.Run(fmt.Sprintf("proxy=%v", proxy), func(t *testing.T) {
			cluster.Virtual(t, cluster.Options{Members: 3, Distant: true, Proxy: proxy}, func(t *testing.T, c *cluster.Cluster) {
				other, server := c.Members[0].User(), &c.Members[1].Server
				if proxy {
					server = &c.Proxy.Server
				}
				held := other.Want("POST locks/a?ttl=600", "", 200, "")
				waiter := server.User().Later("POST locks/a?ttl=600&wait=1h")
				server.User().Later("POST locks/b?ttl=600")
				time.Sleep(time.Second)
				server.User().Later("POST locks/b?ttl=600&wait=1h&ticket=0123456789abcdef")
				time.Sleep(time.Second)
				server.Stop()
				if r := <-waiter; r.Status != 503 {
					t.Errorf("the waiter has received %d %s", r.Status, r.Body)
				}
				other.Want("DELETE locks/a/"+held.Field("id"), "", 204, "")
				other.Want("POST locks/a", "", 200, "")
				other.Want("GET locks/b", "", 200, `"waiting":1`) // a ticket keeps its place
			})
		})
	}
}

func TestLock_TicketKeepsPlace(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		s := c.User()
		const again = "POST locks/a%2Fb?ttl=600&ticket=0123456789abcdef"
		first := s.Want("POST locks/a%2Fb?ttl=600", "", 200, `"key":"a/b/`)
		waiter := s.Want(again, "", 409, `"id"`)
		s.Want("PUT locks/a%2Fb/"+waiter.Field("id"), "", 409, "does not hold it yet")
		s.Want("DELETE locks/a%2Fb/"+first.Field("id"), "", 204, "")
		s.Want("POST locks/a%2Fb", "", 409, "")
		s.Want(again, "", 200, `"token":3`)
		s.Want(again, "", 200, `"token":3`)
	})
}

func TestBadRequests_NameTheField(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		s := c.User()
		for request, field := range map[string]string{
			"POST locks/a?ttl=0": "ttl", "POST locks/a?wait=-1": "wait", "POST locks/a?limit=0": "limit",
			"POST locks/a?limit=2&value=x": "value", "POST locks/a?ticket=1": "ticket", "POST locks/%ff": "name",
			"PUT locks/a/zz": "id", "PUT fenced?key=k&fence=a": "fence", "PUT fenced?fence=a:1": "key",
			"POST queues/a%2Fb": "name", "POST queues/q?delay=x": "delay", "POST queues/q?attempts=0": "attempts",
			"POST queues/q?id=": "id", "POST queues/q/take?ttl=2d": "ttl", "DELETE queues/q/claims/1": "receipt",
			"POST queues/q/retry/0": "id",
		} {
			s.Match(request, "", 400, `"field":"`+field+`"`)
		}
		s.Start("get --prefix", "").Ends(0, "^$")
	})
}

func TestLock_WaiterThatLosesItsKeyNeverHeld(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		s := c.User()
		s.Want("POST locks/a?ttl=600", "", 200, "")
		waiter := s.Start("lock a --ttl=60")
		s.Await("GET locks/a", `"waiting":1`)
		s.Run("del --prefix a/")
		waiter.Ends(1, "^Error: the lock was not acquired: .* while it was waiting")
	})
}
