package replica

import (
	"maps"
	"slices"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
)

// askLeader lets member 3 send a read request to member 1, and returns the types of what that sends.
func askLeader(c *cluster) (types []pb.MessageType) {
	c.members[3].step.Barrier()
	c.members[3].step.Round()
	c.deliver(0, false)
	c.members[1].step.Round()
	for _, m := range c.wire {
		types = append(types, m.GetType())
	}
	return types
}

func TestFollowerRead_TakesOneRoundTrip(t *testing.T) {
	if got := askLeader(lazyCluster(t, 0)); !slices.Equal(got, []pb.MessageType{pb.MsgReadIndexResp}) {
		t.Errorf("the leader sends %v", got)
	}
}

func TestFollowerRead_IsNotConfirmedByAFormerLeader(t *testing.T) {
	c := lazyCluster(t, 0)
	c.cut[[2]uint64{2, 3}] = true // member 3 misses the election
	c.members[1].step.TransferLeader(2)
	settle(t, c)
	if got := askLeader(c); len(got) > 0 {
		t.Errorf("the former leader sends %v", got)
	}
}

func TestReadRounds_OverlapOnlyWhenTheyAreSlow(t *testing.T) {
	c := lazyCluster(t, 0)
	follower := c.members[3]
	requests := func() int {
		for range 3 {
			follower.step.Barrier()
			follower.step.Round()
		}
		defer settle(t, c)
		return len(c.wire)
	}
	if n := requests(); n != 1 {
		t.Errorf("%d requests at once on a fast network", n)
	}
	for range 10 {
		follower.step.Barrier()
		follower.step.Round()
		beat(t, c, 1) // a tick passes before the response
	}
	if n := requests(); n != 3 {
		t.Errorf("%d requests at once on a slow network", n)
	}
}

func TestReadRounds_BecomeRarerWhileTheyAreOverdue(t *testing.T) {
	r := reads{duration: 256}
	opened := map[uint64]int{} // by tick
	for tick := range uint64(16) {
		for range 3 {
			if r.mayOpen(tick) {
				r.open = append(r.open, round{tick: tick})
				opened[tick]++
			}
		}
	}
	if want := map[uint64]int{0: 3, 1: 3, 2: 3, 3: 3, 4: 1, 5: 1, 6: 1, 7: 1, 9: 1, 11: 1, 14: 1}; !maps.Equal(opened, want) {
		t.Errorf("the rounds are %v, want %v", opened, want)
	}
}
