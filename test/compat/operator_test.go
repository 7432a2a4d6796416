//go:build process

package compat

import (
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// etcd-operator creates one member, and adds or removes the last one until the cluster has its size. All members read
// the same list of members when they start. For a new image, their StatefulSet restarts them from the last to the first,
// without a readiness probe.
func TestSwap_StepsOfTheOperator(t *testing.T) {
	testenv.Campaign(t)
	forEachEtcd(t, func(t *testing.T, etcd string) {
		for _, first := range []string{"etcd", "kvorum"} {
			t.Run("created with "+first, func(t *testing.T) {
				c := newSwapCluster(t, etcd, 1)
				program := map[string]string{"etcd": etcd, "kvorum": c.kvorum}[first]
				c.run(program, c.members...)
				root := c.connect("root", c.members[0])
				_, err := root.Put(t.Context(), "key", "saved")
				want(t, err)
				c.scaleOut(program, root)
				c.scaleOut(program, root)

				before := c.identity(c.members[0])
				for _, m := range slices.Backward(c.members) {
					c.start(m, c.kvorum)
				}
				c.awaitHealthy(c.members...)
				if after := c.identity(c.members[0]); after != before {
					t.Fatalf("the members were\n%s\nand are\n%s", before, after)
				}

				c.scaleOut(c.kvorum, root)
				c.mustBeRestored()
				for len(c.members) > 1 {
					c.scaleIn(root)
				}
				c.run(c.kvorum, c.members...)
				c.mustBeRestored()
			})
		}
	})
}

// shareMembers gives all members the current list for their next start.
func (c *swapCluster) shareMembers() {
	state := "existing"
	if len(c.members) == 1 {
		state = "new"
	}
	for _, m := range c.members {
		m.flags = []string{c.initialCluster(), "--initial-cluster-state=" + state}
	}
}

// scaleOut adds a learner, and promotes it once it responds to a read and reports that it is a learner.
func (c *swapCluster) scaleOut(program string, root *clientv3.Client) {
	ctx, m := c.t.Context(), c.addMember()
	c.shareMembers()
	wait.For(c.t, "the addition of "+m.name, func() bool {
		_, err := root.MemberAddAsLearner(ctx, []string{m.peers})
		return err == nil
	})
	c.start(m, program)
	learner := c.connect("root", m)
	wait.For(c.t, "the promotion of "+m.name, func() bool {
		if _, err := learner.Get(ctx, "health", clientv3.WithSerializable()); err != nil {
			return false
		}
		status, err := learner.Status(ctx, m.clients)
		if err != nil || !status.IsLearner {
			return false
		}
		_, err = root.MemberPromote(ctx, status.Header.MemberId)
		return err == nil
	})
	c.awaitHealthy(m)
}

// scaleIn removes the last member.
func (c *swapCluster) scaleIn(root *clientv3.Client) {
	ctx, m := c.t.Context(), c.members[len(c.members)-1]
	status, err := root.Status(ctx, m.clients)
	want(c.t, err)
	wait.For(c.t, "the removal of "+m.name, func() bool {
		_, _ = root.MemberRemove(ctx, status.Header.MemberId) // the list shows the result
		return !strings.Contains(c.identity(c.members[0]), m.peers)
	})
	m.Stop()
	c.members = c.members[:len(c.members)-1]
	c.shareMembers()
	c.awaitHealthy(c.members...)
}
