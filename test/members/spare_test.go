package members

import (
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// A spare takes the place of a leader that is lost for good. Then the cluster survives the loss of another member.
func TestSpare_TakesThePlaceOfALostMember(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		_, err := c.Store().Put(within(t), "a", "1")
		must(t, err)
		spare := c.Add("spare", "--spare=3s", "--join="+strings.Join(c.URLs(), ","))
		spare.Start()
		voters := func() (names []string) {
			r, err := c.Store().MemberList(within(t))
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
		if before := voters(); !slices.Equal(before, []string{"m1", "m2", "m3"}) {
			t.Fatalf("voters before: %v", before)
		}

		lost := c.Leader()
		lost.Kill()
		survivors := c.Others(lost)
		remaining := []string{survivors[0].Name, survivors[1].Name, "spare"}
		wait.For(t, "the spare to replace the lost member", func() bool { return slices.Equal(voters(), remaining) })

		survivors[0].Kill()
		_, err = spare.User().Etcd().Put(within(t), "a", "2")
		must(t, err)
		if r, err := survivors[1].User().Etcd().Get(within(t), "a"); err != nil || len(r.Kvs) != 1 || string(r.Kvs[0].Value) != "2" {
			t.Errorf("get: %v, %v; want 2", r, err)
		}
	})
}
