package replica

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

func TestSnapshot_OneIsEnoughWhileClientsWrite(t *testing.T) {
	t.Run("connected", func(t *testing.T) { testSnapshotWhileClientsWrite(t, false) })
	t.Run("the connection breaks meanwhile", func(t *testing.T) { testSnapshotWhileClientsWrite(t, true) })
}

func testSnapshotWhileClientsWrite(t *testing.T, breaks bool) {
	c := newCluster(rand.New(rand.NewPCG(1, 0)), 3)
	c.keep = 10
	snapshots := 0
	c.mark = func(event string) {
		if event == "snapshot" {
			snapshots++
		}
	}
	settle := func(beats int) {
		t.Helper()
		for range beats {
			if err := c.beat(); err != nil {
				t.Fatal(err)
			}
		}
	}
	start := func(id uint64) {
		t.Helper()
		if err := c.members[id].start(); err != nil {
			t.Fatal(err)
		}
	}
	start(1)
	start(2)
	c.members[1].r.core.Campaign()
	settle(3)
	write := func(entries int) {
		t.Helper()
		for i := range entries {
			c.members[1].step.Propose(fmt.Append(nil, i))
			settle(1)
		}
	}

	write(100)
	c.holding = true
	start(3)
	settle(20)
	if len(c.held) == 0 {
		t.Fatal("member 3 is behind the log, but receives no snapshot")
	}
	c.cut[[2]uint64{1, 3}] = breaks
	write(100)
	c.cut[[2]uint64{1, 3}] = false
	c.holding = false
	c.wire = append(c.wire, c.held...)
	settle(20)
	if got, want := c.members[3].machine.now.applied, c.members[1].machine.now.applied; got != want || snapshots != 1 {
		t.Errorf("member 3 has applied %d of %d after %d snapshots", got, want, snapshots)
	}
}
