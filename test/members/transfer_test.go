package members

import (
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestLeadership_IsTransferred(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		ctx, first := within(t), c.Leader()
		second, atFirst, term := c.Others(first)[0], first.User().Etcd(), first.Status().RaftTerm

		// On request, to the named member.
		must(t, errorOf(atFirst.MoveLeader(ctx, second.ID())))
		if s := second.Status(); s.Leader != second.ID() || s.RaftTerm != term+1 {
			t.Errorf("after the transfer: %v", s)
		}
		wantFault(t, "a transfer by a follower", errorOf(atFirst.MoveLeader(ctx, second.ID())), fault.NotLeader)

		// And by a leader that stops.
		second.Stop()
		second.AwaitLog("transferred leadership")
		if now := c.Leader().Status().RaftTerm; now != term+2 {
			t.Errorf("the term has gone from %d to %d", term+1, now)
		}
		must(t, errorOf(atFirst.Put(ctx, "key", "")))
	})
}

// Without the operator's order, leadership would return to the preferred member after four seconds.
func TestMoveLeader_OutranksPriority(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		preferred, chosen := c.Members[0], c.Members[1]
		preferred.Stop()
		preferred.Flags = append(preferred.Flags, "--leader-priority=1")
		preferred.Start()
		wait.For(t, "the preferred member to lead", func() bool { return preferred.Status().Leader == preferred.ID() })

		must(t, errorOf(preferred.User().Etcd().MoveLeader(within(t), chosen.ID())))
		term := preferred.Status().RaftTerm
		time.Sleep(20 * time.Second)
		if s := preferred.Status(); s.RaftTerm != term || s.Leader != chosen.ID() {
			t.Errorf("%s leads in term %d, and then: %v", chosen.Name, term, s)
		}
	})
}
