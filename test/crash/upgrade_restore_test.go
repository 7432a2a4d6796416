//go:build process

package crash

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/program"
)

// saveSnapshot saves a snapshot of the first member.
func (c *cluster) saveSnapshot() (file string) {
	c.t.Helper()
	stream, err := c.members[0].client.Snapshot(c.t.Context())
	if err != nil {
		c.t.Fatal(err)
	}
	defer stream.Close()
	content, err := io.ReadAll(stream)
	file = filepath.Join(c.t.TempDir(), "snapshot.db")
	if err == nil {
		err = os.WriteFile(file, content, 0o600)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return file
}

// A new snapshot takes a cluster back to the last release with all writes. The members of a mixed cluster agree if that
// release runs all restores. docs/reference/versions.md describes both.
func TestRollback_RestoresANewSnapshot(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	old := program.Build(t, program.Last().Commit)
	flags := slices.Concat(clusterFlags, []string{"--enable-v2=true"})
	upgraded := newCluster(t, 1, flags)
	before := upgraded.storeAll()
	// Versions differ in what a restore does with a running rollout.
	lease, err := upgraded.c.Grant(t.Context(), 3600)
	if err == nil {
		_, err = upgraded.c.Put(t.Context(), "/kvorum/releases//c/.release/lock", "", clientv3.WithLease(lease.ID))
	}
	if err != nil {
		t.Fatal(err)
	}
	last, err := upgraded.c.Put(t.Context(), "last", "last")
	if err != nil {
		t.Fatal(err)
	}
	upgraded.awaitLog(upgraded.members[0], fmt.Sprintf(`"raised the format of the state","format":%d`, state.Format))
	snapshot := upgraded.saveSnapshot()
	upgraded.members[0].Kill()

	restore := func(t *testing.T, programs ...string) *cluster {
		c := &cluster{t: t, flags: flags}
		var initial []string
		for _, p := range programs {
			m := c.newMember()
			m.program, initial = p, append(initial, m.name+"="+m.url)
		}
		for _, m := range c.members {
			cmd := exec.Command(old, "snapshot", "restore", snapshot, "--data-dir="+m.dir, "--name="+m.name,
				"--initial-cluster="+strings.Join(initial, ","), "--initial-advertise-peer-urls="+m.url)
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("%v: %v\n%s", cmd, err, out)
			}
			c.start(m, "new")
		}
		return c
	}
	verify := func(c *cluster) {
		c.ready()
		for _, m := range c.members {
			before.compare(c.t.(*testing.T), m)
			r, err := m.client.Get(c.t.Context(), "last")
			if err != nil || r.Count != 1 || r.Kvs[0].ModRevision != last.Header.Revision {
				c.t.Errorf("%s returns %v, %v", m.name, r, err)
			}
		}
	}
	t.Run("earlier", func(t *testing.T) { verify(restore(t, old)) })
	t.Run("mixed", func(t *testing.T) {
		c := restore(t, old, kvorum, kvorum)
		verify(c)
		c.put(30, 10)
		c.wantEqual()
		// The earlier version would reject a table in a newer format.
		c.members[1].Kill()
		c.members[1].program = old
		c.start(c.members[1], "new")
		verify(c)
		if r, err := c.c.AlarmList(t.Context()); err != nil || len(r.Alarms) > 0 {
			t.Errorf("alarms: %v, %v", r, err)
		}
	})
}
