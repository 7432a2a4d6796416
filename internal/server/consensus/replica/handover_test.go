package replica

import (
	"errors"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/consensus/successor"
)

func TestSuccessor_FollowsTheRanking(t *testing.T) {
	c := lazyCluster(t, 0)
	leader, traits := c.members[1], map[uint64]successor.Traits{}
	leader.r.core.o.Traits = func(id uint64) successor.Traits { return traits[id] }
	leader.r.o.Core.Traits = leader.r.core.o.Traits
	want := func(why string, id uint64) {
		t.Helper()
		beat(t, c, 3)
		if got := leader.r.Status().Successor; got != id {
			t.Errorf("%s: the successor is %d, want %d", why, got, id)
		}
	}
	want("all equal", 2)
	traits[3] = successor.Traits{Priority: 1}
	want("priority", 3)
	leader.step.Propose([]byte("a"))
	for tick := range leader.r.core.o.ElectionTicks + 1 { // member 3 responds to heartbeats, but receives no entries
		leader.step.Tick()
		if behind := leader.r.Status().Progress[1]; behind.CaughtUp != (tick < leader.r.core.o.ElectionTicks) {
			t.Errorf("at tick %d: %+v", tick, behind)
		}
		deliverExceptEntriesTo(t, c, 3)
	}
	if s := leader.r.Status(); s.Successor != 2 {
		t.Errorf("the preferred member is behind: %+v", s)
	}
	isolate(c, 3)
	traits[2] = successor.Traits{Corrupt: true}
	beat(t, c, 10)
	want("one is corrupt, the other silent", 0)

	call := leader.step.TransferLeader(2)
	settle(t, c)
	if _, err, _ := call.Outcome(); !errors.Is(err, fault.BadTransferee) {
		t.Errorf("transfer to a corrupt member: %v", err)
	}
}

// deliverExceptEntriesTo is settle, but loses the entries that are sent to one member.
func deliverExceptEntriesTo(t *testing.T, c *cluster, id uint64) {
	t.Helper()
	for range 10 {
		for _, one := range c.ids {
			m := c.members[one]
			m.step.Round()
			if _, err := m.step.Append(); err != nil {
				t.Fatal(err)
			}
			m.step.Round()
		}
		for len(c.wire) > 0 {
			c.deliver(0, c.wire[0].GetTo() == id && c.wire[0].GetType() == pb.MsgApp)
		}
	}
}

func TestTenures_CountSuccessiveLosses(t *testing.T) {
	var all tenures
	now := uint64(1)
	lead := func(id, ticks uint64) { all.begin(id, now); now += ticks }
	want := func(why string, n int) {
		t.Helper()
		if got := all.lost(1, now); got != n {
			t.Errorf("%s: %d losses, want %d", why, got, n)
		}
	}
	for range 3 {
		lead(1, 100)
		lead(2, 100)
	}
	want("three short tenures", 3)
	lead(1, windowTicks)
	lead(2, 100)
	want("a long one", 1)
	lead(2, lossTicks)
	want("much later", 0)
}
