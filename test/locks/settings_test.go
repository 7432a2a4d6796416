//go:build process && unix

package locks

import (
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestLocks_WorkInEachSetting(t *testing.T) {
	cluster.InEachSetting(t, []string{"readwrite --lock report", "readwrite /result"}, func(t *testing.T, c *cluster.Cluster) {
		u, ctx := c.User(), within(t)
		p := u.Client()
		writes := func(l *client.Lock) bool {
			r, err := p.Txn(ctx).If(l.Fence()).Then(clientv3.OpPut("/result", "")).Commit()
			must(t, err)
			return r.Succeeded
		}
		first, err := p.Lock(ctx, "report", &client.LockOptions{TTL: time.Minute})
		must(t, err)
		u.Want("POST locks/report", "", 409, "held by")
		second := u.Start("lock report --ttl 60")
		u.Await("GET locks/report", `"waiting":1`)

		// The holder and the waiter outlast the restart of the leader.
		c.RestartLeader()
		u.Await("GET locks/report", `"waiting":1`)
		third := u.Later("POST locks/report?ttl=60&wait=1m")
		u.Await("GET locks/report", `"waiting":2`)
		if !writes(first) || first.Context().Err() != nil || strings.Contains(second.Output(), "report/") {
			t.Fatal("the first holder has lost the lock")
		}

		must(t, first.Unlock())
		second.SkipTo("^report/")
		if writes(first) || len(third) > 0 {
			t.Error("the second holder is not alone")
		}
		second.Stop()
		held := <-third
		u.Want("PUT fenced?key=/result&fence="+held.Field("fence"), "done", 200, "")
		u.Want("DELETE locks/report/"+held.Field("id"), "", 204, "")
		u.Want("PUT fenced?key=/result&fence="+held.Field("fence"), "late", 412, "")
	})
}
