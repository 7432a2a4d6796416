package members

import (
	"testing"
	"time"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestWrites_FollowTheLeader(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		time.Sleep(5 * time.Second)
		p := c.User().Client()
		defer cluster.Repeatedly(100*time.Millisecond, func() { must(t, errorOf(p.Put(within(t), "k", ""))) })()
		for range 2 {
			time.Sleep(3 * time.Second)
			leader := c.Leader()
			puts := func() (sum float64) {
				for _, m := range c.Others(leader) {
					n, found := m.Metric(`grpc_server_started_total{grpc_method="Put"`)
					if !found {
						t.Errorf("%s does not count its puts", m.Name)
					}
					sum += n
				}
				return sum
			}
			before := puts()
			time.Sleep(5 * time.Second)
			if n := puts() - before; n > 0 {
				t.Errorf("the followers have received %v puts", n)
			}
			thaw := leader.Freeze()
			time.Sleep(5 * time.Second)
			thaw()
		}
	})
}
