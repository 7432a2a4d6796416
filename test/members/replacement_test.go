package members

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestMember_CanBeReplaced(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Members: 3, Flags: slices.Concat(lenient, shortLog)}, func(t *testing.T, c *cluster.Cluster) {
		ctx, leader := within(t), c.Leader()
		away, stays := c.Others(leader)[0], c.Others(leader)[1]
		putKeys(t, stays, 50)

		// A member that was away for long receives a snapshot.
		away.Kill()
		putKeys(t, stays, 200)
		time.Sleep(10 * time.Second)
		putKeys(t, stays, 50)
		away.Start()
		away.AwaitLog("received snapshot")
		c.AwaitEqual()
		if left, err := os.ReadDir(filepath.Join(away.DataDir, "received")); len(left) > 0 {
			t.Errorf("left of the snapshot: %v, %v", left, err)
		}

		// A removed leader responds, transfers its leadership and ends.
		remove(t, leader, leader)
		putKeys(t, stays, 10)
		leader.FailsToStart("was removed from the cluster and cannot return")

		// A new member replaces it, first as a learner.
		next := c.Add("next")
		added, err := stays.User().Etcd().MemberAddAsLearner(ctx, []string{next.PeerURL})
		must(t, err)
		atFollower := away.User().Etcd() // which has to ask the leader
		if c.Leader() == away {
			atFollower = stays.User().Etcd()
		}
		wantFault(t, "a promotion before the start", errorOf(atFollower.MemberPromote(ctx, added.Member.ID)), fault.LearnerNotReady)
		next.Flags = append(next.Flags, existing(away, stays, next)...)
		next.Start()
		wantFault(t, "a read at a learner", errorOf(next.User().Etcd().Get(ctx, "key0")), fault.LearnerUnsupported)
		must(t, errorOf(atFollower.MemberPromote(ctx, added.Member.ID)))
		putKeys(t, stays, 10)
		c.AwaitEqual()
		wantVoters(t, next, 3)

		// A member without its data directory has lost its votes.
		next.Erase()
		next.FailsToStart("has run before, but the data directory is empty")
	})
}

// The manual of etcd replaces a member like this: remove it, add it, delete member/ and start it as an existing one.
func TestEtcdScript_ReplacesAMember(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Members: 3, Flags: lenient}, func(t *testing.T, c *cluster.Cluster) {
		m, other := c.Members[2], c.Members[0]
		former := m.ID()
		putKeys(t, other, 10)
		remove(t, other, m)
		must(t, errorOf(other.User().Etcd().MemberAdd(within(t), []string{m.PeerURL})))
		must(t, os.RemoveAll(filepath.Join(m.DataDir, "member")))
		m.Flags = append(m.Flags, "--initial-cluster-state=existing")
		m.Start()
		if m.ID() == former {
			t.Error("the member has kept its ID")
		}
		c.AwaitEqual()
	})
}

func TestTwoMembers_OneIsRemoved(t *testing.T) {
	testenv.Full(t)
	for _, tt := range []struct {
		name                 string
		leader, byTheRemoved bool
	}{
		{"a follower, by the leader", false, false},
		{"a follower, by itself", false, true},
		{"the leader, by itself", true, true},
		{"the leader, by the other", true, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			cluster.Virtual(t, cluster.Options{Members: 2, Flags: lenient}, func(t *testing.T, c *cluster.Cluster) {
				stays := c.Leader()
				gone := c.Others(stays)[0]
				if tt.leader {
					gone, stays = stays, gone
				}
				asked := stays
				if tt.byTheRemoved {
					asked = gone
				}
				remove(t, asked, gone)
				awaitWrite(t, stays)
				wantVoters(t, stays, 1)
			})
		})
	}
}

// Both of two members are needed for a quorum, so a dead one is removed only when it is back.
func TestTwoMembers_DeadOneIsRemovedWhenItReturns(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Members: 2, Flags: lenient}, func(t *testing.T, c *cluster.Cluster) {
		stays := c.Leader()
		gone, store := c.Others(stays)[0], stays.User().Etcd()
		id := gone.ID()
		gone.Kill()
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		if _, err := store.MemberRemove(ctx, id); err == nil {
			t.Fatal("one of two members removed the other without its vote")
		}

		gone.ExpectRemoval()
		gone.Launch()
		wait.For(t, "the removal", func() bool { // the leader may have kept the first request
			_, err := store.MemberRemove(t.Context(), id)
			return err == nil || isFault(err, fault.MemberNotFound)
		})
		gone.AwaitRemoval()
		awaitWrite(t, stays)
		wantVoters(t, stays, 1)
	})
}

func TestRemove_KeepsQuorum(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		ctx, first := within(t), c.Members[0]
		wantFault(t, "the removal of the only member", errorOf(c.Store().MemberRemove(ctx, first.ID())), fault.NotEnoughStarted)

		met := time.Now() // at the earliest
		second := c.Add("m2", "--join="+peerAddr(first))
		second.Start()
		second.ExpectRemoval()
		id := second.ID()
		wait.For(t, "the members to have known each other for a while", func() bool {
			time.Sleep(100 * time.Millisecond)
			_, err := c.Store().MemberRemove(ctx, id)
			if err != nil && !isFault(err, fault.Unhealthy) {
				t.Fatal(err)
			}
			return err == nil
		})
		if took := time.Since(met); took < 5*time.Second {
			t.Errorf("one of two members was removed %v after they met", took)
		}
		second.AwaitRemoval()
		awaitWrite(t, first)
		wantVoters(t, first, 1)
	})
}

// While a member is away, it is removed, and all others that it knows are replaced at their addresses. It joins again.
func TestRemoval_AfterTheOthersWereReplaced(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		// These members form a cluster of their own, since the initial one has static flags.
		first, second, away, fourth := c.Add("first"), c.Add("second"), c.Add("away"), c.Add("fourth")
		join := "--join=" + strings.Join([]string{peerAddr(first), peerAddr(second), peerAddr(away)}, ",")
		for _, m := range c.Members[1:] {
			m.Flags = slices.Concat(m.Flags, lenient, []string{join, "--initial-cluster-state=auto"})
		}
		c.Members[0].Stop()
		initial := []*cluster.Member{first, second, away}
		for _, m := range initial {
			m.Launch()
		}
		for _, m := range initial {
			m.AwaitReady()
		}
		former := away.ID()
		wantVoters(t, away, 3) // it has applied all promotions, and flushes them when it stops
		away.Stop()
		must(t, errorOf(first.User().Etcd().MemberRemove(within(t), former)))
		fourth.Start() // so that a majority is left without each of the others
		for _, m := range []*cluster.Member{first, second} {
			m.Erase()
			m.Start()
		}

		away.FailsToStart("when it is started again, it joins as a new one")
		away.Start()
		if away.ID() == former {
			t.Error("the member has its former ID")
		}
	})
}
