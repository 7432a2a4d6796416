package services

import (
	"testing"
	"time"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestResolve_KeepsItsInstancesAtAnEmptyStoreUntilTheyAreOverdue(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		emptied := c.Members[0]
		// The instance uses another member, so it never reaches the empty store.
		_, err := c.Members[1].User().Client().Register(within(t), "web", client.Instance{ID: "a", Addr: "10.0.0.1:80"}, nil)
		must(t, err)
		resolver := emptied.User().Client()
		want := func(after time.Duration, count int) {
			t.Helper()
			time.Sleep(after)
			if instances, err := resolver.Resolve(within(t), "web"); err != nil || len(instances) != count {
				t.Fatalf("got %v and %v, want %d instances", instances, err, count)
			}
		}
		want(time.Second, 1)
		emptied.CutOff()
		emptied.BootstrapAgain()
		want(30*time.Second, 1)
		want(30*time.Second, 0)
	})
}
