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

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/state"
	"github.com/kvorum/kvorum/test/internal/program"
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

// runHolding runs a command with KVORUM_HOLD_FORMAT.
func runHolding(t *testing.T, program string, args ...string) {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Env = append(os.Environ(), "KVORUM_HOLD_FORMAT=true")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", args, err, out)
	}
}

// A snapshot that is saved after the format was raised takes a cluster back to an earlier version with all writes, as
// docs/upgrade.md says. With a held format, both versions restore the same first state.
func TestRollback_RestoresANewSnapshot(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	old, flags := program.Build(t, program.CommitOf("0.5.0")), slices.Concat(clusterFlags, []string{"--enable-v2=true"})
	upgraded := newCluster(t, 1, flags)
	before := upgraded.storeAll(true)
	last, err := upgraded.c.Put(t.Context(), "last", "last")
	if err != nil {
		t.Fatal(err)
	}
	upgraded.awaitLog(upgraded.members[0], fmt.Sprintf(`"raised the format of the state","format":%d`, state.Format))
	snapshot := upgraded.saveSnapshot()
	upgraded.kill(upgraded.members[0])

	restore := func(t *testing.T, programs ...string) *cluster {
		c := &cluster{t: t, flags: flags}
		var initial []string
		for _, p := range programs {
			m := c.newMember()
			m.program, initial = p, append(initial, m.name+"="+m.url)
		}
		for _, m := range c.members {
			runHolding(t, m.program, "snapshot", "restore", snapshot, "--data-dir="+m.dir, "--name="+m.name,
				"--initial-cluster="+strings.Join(initial, ","), "--initial-advertise-peer-urls="+m.url)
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
		// The earlier version rejects a table in the newest format.
		c.kill(c.members[1])
		c.members[1].program = old
		c.start(c.members[1], "new")
		verify(c)
		if r, err := c.c.AlarmList(t.Context()); err != nil || len(r.Alarms) > 0 {
			t.Errorf("alarms: %v, %v", r, err)
		}
	})
	t.Run("recovered", func(t *testing.T) {
		c := &cluster{t: t, program: old, flags: flags}
		m := c.newMember()
		runHolding(t, kvorum, "recover", upgraded.members[0].dir, "--data-dir="+m.dir)
		c.start(m, "new")
		verify(c)
	})
}
