package replica

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/cryptotest"
)

// TestFailover_NeedsNoTick ends the process of the leader. The followers notice it in
// any order, and their messages are delivered in any order.
func TestFailover_NeedsNoTick(t *testing.T) {
	for _, size := range []int{3, 5} {
		late := 0
		const runs = 100
		for seed := range uint64(runs) {
			cryptotest.SetGlobalRandom(t, seed)
			c := failoverCluster(t, rand.New(rand.NewPCG(seed, 0)), size)
			if !c.elect(t) {
				late++
			}
			for range 3 { // turns; raft's own timeouts are longer
				if c.leader() == nil {
					must(c.beat() == nil, "the cluster settles")
				}
			}
		}
		t.Logf("%d members: %d of %d elections needed a tick", size, late, runs)
		if size == 3 && late > 0 || late > runs/4 {
			t.Errorf("%d members: %d of %d elections needed a tick", size, late, runs)
		}
	}
}

// failoverCluster returns a cluster whose leader, member 1, has just crashed.
func failoverCluster(t *testing.T, rng *rand.Rand, size int) *cluster {
	c := newCluster(rng, size)
	for _, id := range c.ids {
		if err := c.members[id].start(); err != nil {
			t.Fatal(err)
		}
	}
	c.members[1].r.core.Campaign()
	for range 3 {
		if err := c.beat(); err != nil {
			t.Fatal(err)
		}
	}
	if c.leader() != c.members[1] {
		t.Fatal("member 1 does not lead")
	}
	c.members[1].crash(100)
	return c
}

// elect lets the followers notice the crash, and reports whether another one leads.
func (c *cluster) elect(t *testing.T) bool {
	order := c.rng.Perm(len(c.ids) - 1)
	for range 10000 {
		if len(order) > 0 && c.rng.IntN(3) == 0 {
			c.members[uint64(order[0]+2)].r.ReportEnded(1)
			order = order[1:]
		}
		if n := len(c.wire); n > 0 && c.rng.IntN(3) == 0 {
			c.deliver(c.rng.IntN(n), false)
		}
		m := c.members[uint64(2+c.rng.IntN(len(c.ids)-1))]
		m.step.Round()
		for _, run := range []func() (bool, error){m.step.Append, m.step.Apply} {
			if _, err := run(); err != nil {
				t.Fatal(fmt.Errorf("%v: %w", m, err))
			}
		}
		c.check()
		if l := c.leader(); l != nil {
			return true
		}
	}
	return false
}

// silence lets the followers of member 1 miss its heartbeats for some ticks, and reports whether
// member 2 has given up on it. Member 3 does not tick, so the leader stays.
func silence(t *testing.T, c *cluster, ticks int) bool {
	t.Helper()
	for range ticks {
		c.members[2].step.Tick()
	}
	suspects := c.members[2].r.Status().Leader == 0
	settle(t, c)
	beat(t, c, 2)
	return suspects
}

func TestSuspicion_LearnsFromRepeatedSilences(t *testing.T) {
	c := lazyCluster(t, 0)
	beat(t, c, learnTicks+1)
	silence(t, c, 20)
	if !silence(t, c, 5) {
		t.Error("one outage has turned fast failover off")
	}
	if silence(t, c, 8) {
		t.Error("repeated pauses are not tolerated")
	}
}

func TestSuspicion_CanBeTurnedOff(t *testing.T) {
	c := lazyCluster(t, 0)
	c.members[2].r.core.o.NoSuspicion = true
	beat(t, c, learnTicks+1)
	if silence(t, c, 9) {
		t.Error("a pause below the election timeout is not tolerated")
	}
}
