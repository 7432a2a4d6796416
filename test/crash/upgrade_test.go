//go:build process

package crash

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/harness"
	"github.com/kvorum/kvorum/internal/testenv/network"
	"github.com/kvorum/kvorum/internal/testenv/program"
)

// lastFormat is the newest state format that the last release supports.
const lastFormat = 11

func TestUpgrade_ServesClients(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	old := program.Build(t, program.Last().Commit)
	t.Run("clients", func(t *testing.T) { testUpgrade(t, old) })
	t.Run("witness", func(t *testing.T) { testUpgradeWitness(t, old) })
	t.Run("snapshot", func(t *testing.T) { testUpgradeSnapshot(t, old) })
	t.Run("hold", func(t *testing.T) { testUpgradeHold(t, old) })
}

// testUpgrade upgrades the members one by one, while clients write and use a queue and a lock. Some writes are traced. No
// stored data may be lost. One member is killed, and one is rolled back in between. It can also be rolled back after the
// upgrade, unless the new servers have raised the format: the old server then rejects the data.
func testUpgrade(t *testing.T, old string) {
	c := &cluster{t: t, program: old, flags: slices.Concat(clusterFlags, []string{"--enable-v2=true", "--enable-distributed-tracing", "--distributed-tracing-address=127.0.0.1:1"})}
	c.bootstrap(3)
	before := c.storeAll()

	var mu sync.Mutex
	var written []string
	ctx, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	for w := range 2 {
		ctx := ctx
		if w == 0 {
			ctx = metadata.AppendToOutgoingContext(ctx, "traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
		}
		writers.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				key := fmt.Sprintf("%d/%06d", w, n)
				one, cancel := context.WithTimeout(ctx, 5*time.Second) // a server that gets a snapshot may not respond
				_, err := c.c.Put(one, key, key)
				cancel()
				if err == nil {
					mu.Lock()
					written = append(written, key)
					mu.Unlock()
				}
				time.Sleep(2 * time.Millisecond) // other tests run at the same time
			}
		})
	}
	count := func() int { mu.Lock(); defer mu.Unlock(); return len(written) }
	end := func(m *clusterMember) {
		t.Helper()
		if err := m.Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		if code := m.ExitCode(t); code != 0 {
			t.Errorf("%s ended with %d:\n%s", m.name, code, m.Log)
		}
	}
	run := func(m *clusterMember, program string) {
		t.Helper()
		m.program = program
		c.start(m, "new")
		m.ready(t, m.client)
		before := count()
		c.await("writes", func() bool { return count() > before+50 })
	}
	replace := func(m *clusterMember, program string) {
		t.Helper()
		end(m)
		run(m, program)
	}
	newer := fmt.Sprintf("the data is of format %d, written by a newer version", state.Format)

	replace(c.members[0], kvorum)
	c.enableAuth()
	if _, err := c.root().AuthDisable(t.Context()); err != nil {
		t.Fatal(err)
	}
	finishRecipes := c.useQueueAndLock()
	c.members[1].Kill()
	run(c.members[1], kvorum)
	replace(c.members[0], old)
	replace(c.members[0], kvorum)
	replace(c.members[2], kvorum)
	if lastFormat == state.Format {
		replace(c.members[0], old)
		replace(c.members[0], kvorum)
	} else {
		raised := fmt.Sprintf(`"raised the format of the state","format":%d`, state.Format)
		c.await("the new format", func() bool {
			for _, m := range c.members {
				if strings.Contains(m.Log.String(), raised) {
					return true
				}
			}
			return false
		})

		// The old server refuses the table, and as a new member the snapshot: it then
		// waits for one that it can read.
		end(c.members[0])
		c.members[0].program = old
		c.start(c.members[0], "new")
		if code := c.members[0].ExitCode(t); code != 1 || !strings.Contains(c.members[0].Log.String(), newer) {
			t.Errorf("the old server ended with %d:\n%s", code, c.members[0].Log)
		}
		c.members[0].program = kvorum
		c.start(c.members[0], "new")
		c.members[0].ready(t, c.members[0].client)
		next := c.newMember()
		if err := insist(t, func() error { _, err := c.c.MemberAdd(t.Context(), []string{next.url}); return err }); err != nil {
			t.Fatal(err)
		}
		next.program = old
		c.start(next, "existing")
		c.await("the refusal of the snapshot", func() bool { return strings.Contains(next.Log.String(), newer) })
		next.Kill()
		next.program = kvorum
		c.start(next, "existing")
		next.ready(t, next.client)
	}

	// There is no collector, so members that trace log this.
	c.await("a traced write", func() bool {
		return slices.ContainsFunc(c.members, func(m *clusterMember) bool { return strings.Contains(m.Log.String(), "spans are being dropped") })
	})
	finishRecipes()
	stop()
	writers.Wait()
	c.wantEqual()
	c.wantKeys(written)
	for _, m := range c.members {
		before.compare(t, m)
	}
	c.enableAuth()
}

// testUpgradeSnapshot breaks connections over which an old and a new server send a snapshot to each other.
func testUpgradeSnapshot(t *testing.T, old string) {
	c := &cluster{t: t, program: old, flags: steadyFlags, network: network.New()}
	c.bootstrap(3)
	leader := c.leader()
	others := c.others(leader)
	others[0].program = kvorum
	c.interruptSnapshots(others[0], 2, writesBeyondLog)
	if _, err := leader.client.MoveLeader(t.Context(), others[0].id); err != nil {
		t.Fatal(err)
	}
	c.await("the new server to lead", func() bool { return c.status(others[1]).Leader == others[0].id })
	c.interruptSnapshots(others[1], 2, writesBeyondLog)
}

// enableAuth enables authentication. It expects every member to refuse a client without a
// user, and to accept the token that any other member has issued.
func (c *cluster) enableAuth() {
	c.t.Helper()
	ctx := c.t.Context()
	if _, err := c.c.UserGet(ctx, "root"); err != nil {
		if _, err := c.c.UserAdd(ctx, "root", "password"); err != nil {
			c.t.Fatal(err)
		}
	}
	for _, change := range []func() error{
		func() error { _, err := c.c.UserGrantRole(ctx, "root", "root"); return err },
		func() error { _, err := c.c.AuthEnable(ctx); return err },
	} {
		if err := change(); err != nil {
			c.t.Fatal(err)
		}
	}
	for _, m := range c.members {
		if _, err := m.client.Get(ctx, "key"); err == nil || err.Error() != fault.UserEmpty.Text {
			c.t.Errorf("%s answers a client without a user: %v", m.name, err)
		}
		login, err := m.client.Authenticate(ctx, "root", "password")
		if err != nil {
			c.t.Fatalf("log in at %s: %v", m.name, err)
		}
		identified := metadata.AppendToOutgoingContext(ctx, "token", login.Token)
		for _, other := range c.members {
			if _, err := other.client.Get(identified, "key"); err != nil {
				c.t.Errorf("%s refuses a token of %s: %v", other.name, m.name, err)
			}
		}
	}
}

// root returns a client that is an administrator, once authentication is enabled.
func (c *cluster) root() *clientv3.Client {
	c.t.Helper()
	return harness.Connect(c.t, clientv3.Config{Endpoints: c.c.Endpoints(), Username: "root", Password: "password"})
}
