package replica

import (
	"errors"
	"testing"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

func TestProposals_AreRejectedWhileTheMachineIsFarBehind(t *testing.T) {
	c := lazyCluster(t, 0)
	leader := c.members[1]
	leader.r.o.UnappliedMax = 2
	for range 3 { // committed, but the leader applies nothing
		leader.step.Propose([]byte("a"))
		for range 3 {
			for _, id := range c.ids {
				m := c.members[id]
				m.step.Round()
				if _, err := m.step.Append(); err != nil {
					t.Fatal(err)
				}
				m.step.Round()
			}
			for len(c.wire) > 0 {
				c.deliver(0, false)
			}
		}
	}
	if _, err, _ := leader.step.Propose([]byte("b")).Outcome(); !errors.Is(err, fault.TooManyRequests) {
		t.Errorf("with %+v: %v", leader.r.Status(), err)
	}
	settle(t, c)
	call := leader.step.Propose([]byte("c"))
	settle(t, c)
	if position, err, _ := call.Outcome(); err != nil || position != 4 {
		t.Errorf("after the machine has caught up: position %d, %v", position, err)
	}
}
