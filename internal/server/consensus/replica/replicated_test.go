package replica

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
)

func TestDropRecent_KeepsWhatAMemberLacks(t *testing.T) {
	c := newCluster(rand.New(rand.NewPCG(1, 0)), 3)
	c.mark = func(event string) {
		if event == "snapshot" {
			t.Error("a member needs a snapshot")
		}
	}
	run := func(beats int) {
		t.Helper()
		for range beats {
			if err := c.beat(); err != nil {
				t.Fatal(err)
			}
			for _, m := range c.members {
				if !m.down {
					m.r.DropRecent(math.MaxUint64)
				}
			}
		}
	}
	write := func() {
		t.Helper()
		for i := range 20 {
			c.leader().step.Propose(fmt.Append(nil, i))
			run(1)
		}
		run(3)
	}
	start := func(id uint64) {
		t.Helper()
		if err := c.members[id].start(); err != nil {
			t.Fatal(err)
		}
	}
	expectFirst := func(index uint64) {
		t.Helper()
		for _, m := range c.members {
			if !m.down && m.r.FirstIndex() != index {
				t.Fatalf("%v has entries from %d in memory, want from %d", m, m.r.FirstIndex(), index)
			}
		}
	}
	for _, id := range c.ids {
		start(id)
	}
	c.members[1].r.core.Campaign()
	run(3)
	write()
	common := c.members[1].r.LastIndex()
	expectFirst(common + 1)

	// Member 3 returns under a leader that was a follower while it was down.
	c.members[3].crash(0)
	write()
	c.members[1].step.TransferLeader(2)
	run(3)
	if c.leader() != c.members[2] {
		t.Fatalf("%v leads", c.leader())
	}
	write()
	expectFirst(common + 1)
	start(3)
	run(20)
	expectFirst(c.members[2].r.LastIndex() + 1)

	other := &pb.Entry{Index: &common, Data: []byte("other")}
	if !c.members[1].r.core.differsFromLog(other) {
		t.Error("other data in place of a dropped entry is not noticed")
	}
}
