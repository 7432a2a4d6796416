//go:build process && unix

package keys

import (
	"fmt"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestKeys_WorkInEachSetting(t *testing.T) {
	cluster.InEachSetting(t, []string{"readwrite --prefix /app/"}, func(t *testing.T, c *cluster.Cluster) {
		u, ctx := c.User(), within(t)
		p := u.Client()
		changes := p.Watch(ctx, "/app/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
		<-changes

		u.Run("put /app/a 1")
		stale := u.Want("GET kv?key=/app/a", "", 200, "1").Header.Get("ETag")
		u.With("If-Match", stale).Want("PUT kv?key=/app/a", "2", 200, "")
		u.With("If-Match", stale).Want("PUT kv?key=/app/a", "lost", 412, "")

		// The watch outlasts the restart of the leader.
		c.RestartLeader()
		u.Await("GET kv?key=/app/a", "2")
		swap := p.Txn(ctx).If(clientv3.Compare(clientv3.Value("/app/a"), "=", "2"))
		must(t, errorOf(swap.Then(clientv3.OpPut("/app/a", "3")).Commit()))
		u.Exits(0, "/app/a\n3\n", "get --prefix /app/")
		u.Run("del /app/a")
		u.Run("put /app/b 4 --ttl 2")

		want := []string{"PUT /app/a=1", "PUT /app/a=2", "PUT /app/a=3", "DELETE /app/a=", "PUT /app/b=4", "DELETE /app/b="}
		var got []string
		for r := range changes {
			for _, e := range r.Events {
				got = append(got, fmt.Sprintf("%v %s=%s", e.Type, e.Kv.Key, e.Kv.Value))
			}
			if len(got) >= len(want) {
				break
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("the watch has delivered %q, want %q", got, want)
		}
	})
}
