package locks

import (
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// The store is replaced between two renewals, so the waiter sees no error.
func TestLock_WaiterJoinsAgainAtAStoreThatLacksItsEntry(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		source, standby := c.Members[1], c.StartStandby()
		standby.Host.Separate(c.Members[0].Host)
		must(t, standby.Promote(true))
		must(t, errorOf(c.Store().Put(within(t), "l/holder", "")))
		defer source.User().Start("lock", "l", "--ttl=60").Stop()
		time.Sleep(2 * time.Second)

		source.RedirectTo(standby)
		source.Kill()
		time.Sleep(time.Minute)
		if r, err := standby.User().Etcd().Get(within(t), "l/", clientv3.WithPrefix()); err != nil || r.Count != 1 {
			t.Errorf("the entries: %v, %v", r, err)
		}
	})
}

func TestLock_WaitsForeverForAClusterThatIsDown(t *testing.T) {
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		m := c.Members[0]
		m.Kill()
		defer m.User().Start("lock", "l", "--wait=forever").Stop()
		defer m.User().Start("elect", "l", "me", "--wait=forever", "--user=app:secret").Stop()
		time.Sleep(30 * time.Second)
		m.Launch()
		wait.For(t, "both entries", func() bool {
			r, err := c.Store().Get(within(t), "l/", clientv3.WithPrefix())
			return err == nil && r.Count == 2
		})
	})
}
