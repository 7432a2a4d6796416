package queues

import (
	"fmt"
	"testing"
	"time"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestNamespace_RestartsLengthenNoDelay(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3, Proxy: true, Namespace: "team/"}, func(t *testing.T, c *cluster.Cluster) {
		u, due := c.User(), time.Now().Add(time.Minute)
		u.Want("POST queues/mail?delay=60", "reminder", 201, "")
		time.Sleep(40 * time.Second)
		for _, m := range c.Members {
			m.Kill()
		}
		c.StartAll()
		u.Await("GET queues/mail", `"waiting":1,`)
		if late := time.Since(due); late < 0 || late > 3*time.Second {
			t.Errorf("the job was due %v after its time", late)
		}
	})
}

func TestNamespace_LeasesOfQueuesCountApart(t *testing.T) {
	for _, tt := range []struct{ namespace, grant string }{
		{"/team/", "/team/"}, {"/team", "/team/"}, {"team", "team/kvorum/"}, {"team/", "team//kvorum/queues/mail/"},
	} {
		t.Run(fmt.Sprint(tt), func(t *testing.T) {
			cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
				c.EnableUsers(map[string][]string{"ann": {"readwrite --prefix " + tt.grant}})
				c.Admin().Run("quota set --for-user ann --leases 1")
				ann, ctx := c.User().As("ann").ViaProxy(tt.namespace), within(t)
				leases := ann.Etcd()
				own, err := leases.Grant(ctx, 600)
				must(t, err)

				for i := range 5 {
					ann.Want(fmt.Sprintf("POST queues/mail?delay=%d", 3600+i), "later", 201, fmt.Sprintf(`"id":%d,`, i+1))
				}
				ann.Run("enqueue mail now")
				claim := ann.Want("POST queues/mail/take?ttl=600", "", 200, "now").Claim("mail")
				ann.Want("PUT "+claim+"?ttl=900", "", 200, "")
				ann.Want("POST "+claim+"/release?delay=60", "", 200, "")

				if _, err := leases.Grant(ctx, 600); err == nil {
					t.Error("the user has a second lease of its own")
				}
				must(t, errorOf(leases.Revoke(ctx, own.ID)))
				must(t, errorOf(leases.Grant(ctx, 600)))
			})
		})
	}
}
