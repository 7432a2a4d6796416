package scenarios

import (
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/test/wait"
)

// A spare takes the place of a leader that is lost for good. Then the cluster survives the loss of another member.
func TestSpare_TakesThePlaceOfALostMember(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		_, err := c.all.Put(within(t), "a", "1")
		must(t, err)
		spare := c.add("spare", "--spare=3s", "--join="+strings.Join(c.all.Endpoints(), ","))
		spare.start()
		spare.awaitReady()
		voters := func() (names []string) {
			r, err := c.all.MemberList(within(t))
			if err != nil {
				return nil
			}
			for _, m := range r.Members {
				if !m.IsLearner {
					names = append(names, m.Name)
				}
			}
			slices.Sort(names)
			return names
		}
		if before := voters(); !slices.Equal(before, []string{"m0", "m1", "m2"}) {
			t.Fatalf("voters before: %v", before)
		}

		lost := c.leader()
		lost.kill()
		survivors := c.others(lost)
		remaining := []string{survivors[0].name, survivors[1].name, "spare"}
		wait.For(t, "the spare to replace the lost member", func() bool { return slices.Equal(voters(), remaining) })

		survivors[0].kill()
		_, err = c.client(spare).Put(within(t), "a", "2")
		must(t, err)
		if r, err := c.client(survivors[1]).Get(within(t), "a"); err != nil || len(r.Kvs) != 1 || string(r.Kvs[0].Value) != "2" {
			t.Errorf("get: %v, %v; want 2", r, err)
		}
	})
}
