package members

import (
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestForceNewCluster_KeepsData(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Members: 3, Flags: slices.Concat(lenient, shortLog)}, func(t *testing.T, c *cluster.Cluster) {
		const keys = 200
		wantKeys := func(m *cluster.Member) {
			t.Helper()
			r, err := m.User().Etcd().Get(within(t), "key", clientv3.WithPrefix(), clientv3.WithCountOnly())
			if err != nil || r.Count != keys {
				t.Errorf("%s has %v, %v", m.Name, r, err)
			}
		}
		last := c.Others(c.Leader())[0] // the leader is among the lost members
		lost, id := c.Others(last), last.ID()
		putKeys(t, last, keys)
		forced := append(last.Flags, "--force-new-cluster")
		elsewhere := append(slices.Clone(forced), "--initial-advertise-peer-urls="+c.Add("copy").PeerURL)

		// While the others run, it would be a second cluster.
		last.Kill()
		last.Flags = elsewhere
		last.FailsToStart("form a quorum without this member", "`kvorum recover "+last.DataDir+"`")
		last.Flags = forced
		last.Start()
		last.AwaitLog("--force-new-cluster has no effect, because there could be two clusters")
		wantVoters(t, last, 3)

		for _, m := range lost {
			m.Kill()
		}
		last.Restart()
		wantKeys(last)
		wantVoters(t, last, 1)
		if last.ID() != id {
			t.Errorf("member %x has become %x", id, last.ID())
		}

		// New members are kept when it restarts with the same flag.
		for _, name := range []string{"new1", "new2"} {
			m := c.Add(name, "--join="+peerAddr(last))
			m.Start()
			wantKeys(m)
		}
		last.Kill()
		last.Flags = elsewhere // a copy is not that member, although the flag was applied to its data
		last.FailsToStart("--force-new-cluster was already applied")
		last.Flags = forced
		last.Start()
		last.AwaitLog("--force-new-cluster has no effect")
		for _, m := range wantVoters(t, last, 3) {
			if m.Name == lost[0].Name || m.Name == lost[1].Name {
				t.Errorf("%s is back", m.Name)
			}
		}
		c.AwaitEqual()
	})
}

// The dropped members still are a majority of the members they know, so they could be a second cluster. They do not start
// while the other one runs. If they run already, the doctor says what to do.
func TestForceNewCluster_DroppedMembersFormNoOtherOne(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		last, dropped := c.Members[0], c.Members[1:]
		for _, m := range c.Members {
			m.Kill()
		}
		usual := last.Flags
		last.Flags = append(slices.Clone(usual), "--force-new-cluster")
		last.Start()
		for _, m := range dropped {
			m.ExpectFailure()
			m.Launch()
		}
		for _, m := range dropped {
			m.AwaitFailure("m1 (" + last.PeerURL + ") has continued without this member")
		}

		last.Kill()
		for _, m := range dropped {
			m.Launch()
		}
		awaitWrite(t, dropped[0])
		last.Flags = usual
		last.Start()
		wait.For(t, "the doctor to name the other cluster", func() bool {
			time.Sleep(time.Second)
			_, out, _ := dropped[0].User().Try("doctor")
			return strings.Contains(out, "m1 runs in a separate cluster, without m2 and m3")
		})
	})
}

func TestHistory_IsRenewedByForceNewCluster(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Members: 2}, func(t *testing.T, c *cluster.Cluster) {
		m := c.Members[0]
		putKeys(t, m, 3)
		before := lineage.OfStatus(m.Status())
		if before.ID.IsZero() {
			t.Fatal("the cluster has no history ID")
		}
		c.Members[1].Kill()
		m.Flags = append(m.Flags, "--force-new-cluster")
		m.Restart()
		var after lineage.Lineage
		wait.For(t, "a new history", func() bool {
			after = lineage.OfStatus(m.Status())
			return !after.ID.IsZero() && after.ID != before.ID
		})
		if shared, _ := after.Shares(before.ID); shared != m.Status().Header.Revision {
			t.Errorf("the histories share revision %d of %d", shared, m.Status().Header.Revision)
		}
	})
}
