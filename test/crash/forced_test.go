//go:build process

package crash

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/wait"
)

func TestForceNewCluster_KeepsData(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := newCluster(t, 3, clusterFlags)
	ctx := t.Context()
	const keys = 200
	c.put(keys, 1)
	// A follower is left; the leader is among the lost members.
	last := c.members[0]
	if last == c.leader() {
		last = c.members[1]
	}
	gone := map[string]bool{}
	for _, m := range c.members {
		if m != last {
			gone[m.name] = true
		}
	}
	forced := []string{"--force-new-cluster", "--strict-reconfig-check=false"}
	// While the others run, it would be a second cluster.
	c.kill(last)
	c.join(last, append(forced, "--initial-advertise-peer-urls=http://"+newSite(t).peer)...)
	last.refused(t, "form a quorum without this member", "`kvorum recover "+last.dir+"`")
	c.join(last, forced...)
	c.awaitLog(last, "--force-new-cluster has no effect, because there could be two clusters")
	last.ready(t, last.client)
	if list := last.list(t); len(list) != 3 {
		t.Errorf("members %v", list)
	}

	id := c.status(last).Header.MemberId
	for _, m := range c.members {
		c.kill(m)
	}
	c.members = []*clusterMember{last}
	c.join(last, forced...)
	last.ready(t, last.client)
	wantAll := func(m *clusterMember) {
		t.Helper()
		var r *clientv3.GetResponse
		err := insist(t, func() (err error) {
			r, err = m.client.Get(ctx, "key", clientv3.WithPrefix(), clientv3.WithCountOnly())
			return err
		})
		if err != nil || r.Count != keys {
			t.Errorf("%s holds %v, %v", m.name, r, err)
		}
	}
	wantAll(last)
	if list := last.list(t); len(list) != 1 || list[0].ID != id {
		t.Errorf("members %v", list)
	}

	// New members are kept when it restarts with the same flag.
	for i := range 2 {
		m := c.newMember()
		m.name = fmt.Sprintf("new%d", i)
		c.join(m, "--join="+last.peer)
		c.awaitLog(m, "ready to serve client requests")
		wantAll(m)
	}
	c.kill(last)
	// A copy is not that member, although the flag was applied to its data.
	c.join(last, append(forced, "--initial-advertise-peer-urls=http://"+newSite(t).peer)...)
	last.refused(t, "--force-new-cluster was already applied")
	c.join(last, forced...)
	c.awaitLog(last, "--force-new-cluster has no effect")
	last.ready(t, last.client)
	list := last.list(t)
	if len(list) != 3 {
		t.Fatalf("members %v", list)
	}
	for _, one := range list {
		if gone[one.Name] {
			t.Errorf("%s is back", one.Name)
		}
	}
	c.wantEqual()
}

// The dropped members still are a majority of the members they know, so they could be a second cluster. They do
// not start while the other one runs. If they run already, the doctor says what to do.
func TestForceNewCluster_DroppedMembersFormNoOtherOne(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	c := newCluster(t, 3, slices.Concat(clusterFlags, []string{"--election-timeout=4000"}))
	last, dropped := c.members[0], c.members[1:]
	for _, m := range c.members {
		c.kill(m)
	}
	c.members = c.members[:1]
	c.join(last, "--force-new-cluster")
	last.ready(t, last.client)
	c.members = append(c.members, dropped...)
	for _, m := range dropped {
		c.start(m, "new")
	}
	for _, m := range dropped {
		if code := m.code(t); code != 1 || !strings.Contains(m.output.String(), "m0 (http://"+last.peer+") has continued without this member") {
			t.Errorf("%s ends with %d:\n%s", m.name, code, m.output)
		}
	}

	c.kill(last)
	for _, m := range dropped {
		c.start(m, "new")
	}
	for _, m := range dropped {
		m.ready(t, m.client)
	}
	c.start(last, "new")
	last.ready(t, last.client)
	wait.For(t, "the doctor names the other cluster", func() bool {
		out, _ := exec.Command(kvorum, "--endpoints="+dropped[0].addr, "doctor").CombinedOutput()
		return strings.Contains(string(out), "m0 runs in a separate cluster, without m1 and m2")
	})
}
