package scenarios

import (
	"testing"
	"time"

	"github.com/kvorum/kvorum/client"
)

func TestResolve_KeepsItsInstancesAtAnEmptyStoreUntilTheyAreOverdue(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		emptied := c.members[0]
		// The instance uses another member, so it never reaches the empty store.
		_, err := c.program("", c.members[1].url).Register(within(t), "web", client.Instance{ID: "a", Addr: "10.0.0.1:80"}, nil)
		must(t, err)
		resolver := c.program("", emptied.url)
		want := func(after time.Duration, count int) {
			t.Helper()
			time.Sleep(after)
			if instances, err := resolver.Resolve(within(t), "web"); err != nil || len(instances) != count {
				t.Fatalf("got %v and %v, want %d instances", instances, err, count)
			}
		}
		want(time.Second, 1)
		emptied.bootstrapAgain()
		want(30*time.Second, 1)
		want(30*time.Second, 0)
	})
}
