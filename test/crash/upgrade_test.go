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

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/state"
	"github.com/kvorum/kvorum/test/internal/harness"
	"github.com/kvorum/kvorum/test/internal/network"
	"github.com/kvorum/kvorum/test/internal/program"
)

// release is an earlier version from which clusters are upgraded.
type release struct {
	commit string
	format uint32 // the newest format that it supports
	always bool   // the full tier builds the last two releases and the last with a format before theirs; a campaign builds all
}

var releases = []release{
	{"cb55ea2cfdc0e3bcc1d9540339c41b162295f6f8", 1, false}, // the first one
	{"80d01cb427794891e7f5b2450342fd79e5d76acd", 2, false}, // the last one without users and roles
	{"d013f3d31e2471fd8b6447738a173fa15cf0bc1f", 3, false},
	{"bf7736ae68af222615f4c9639106da5c03561141", 4, false},
	{"80faf931eed6efaeccf2e4779346b0f7813c7fc3", 5, false},
	{"0b320a4eab262dc26cd5271a9eb1007a38841511", 5, false},
	{"fd4b3526d7e171746bf57783ac87c75a5bc3e836", 6, false},
	{"93d2708662c797b2e3cf51cd57f8ab4ed6f303d2", 7, false},
	{"c5150a4613e5f1f8dbebf020496347afb95d2027", 7, false},
	{"1881f7d58af6513edf9452378fb860cb7860c232", 8, false},
	{"8a61c0c97aba7c60c48f52c926d820fa3f0d4389", 9, false},
	{"396267ef90d31b3959fc5a65d24471cc4773ef73", 9, false},
	{"f27ee17baf1bd243e588e305a14ae3c5226604c7", 9, true},
	{"57b1032cb7be552c65c65bdfb4371f90a18f4a6c", 10, false},
	{"659834e07408f63a7d54532bd365d0e87216e375", 10, false},
	{"b4cde306013c99f4ca29cc6048eb2b61255bb0a3", 10, false},
	{"ac898e1e0ae9c0ff751eda83b3ae2e77133ad551", 10, false},
	{"c899a815ed7fdd37ef327a0d2fd86f2f71d37326", 10, true},
	{"b0d7805b19b6d64f239646ae8ecc89ac62f87526", 11, true},
}

// program returns the server of the release.
func (r release) program(t *testing.T) string {
	t.Helper()
	if !r.always {
		testenv.Campaign(t)
	}
	return program.Build(t, r.commit)
}

// TestUpgrade_ServesClients replaces the servers of all members, one after the
// other, by that of this tree, while clients write and use a queue and a lock. Everything that the old servers
// have stored remains. One member is killed, and one goes back to the old server in
// between. It can also do so after the upgrade, unless the new servers have raised
// the format: then the old server refuses the data.
//
// Some of the writes are traced, which only the new servers support.
func TestUpgrade_ServesClients(t *testing.T) {
	testenv.Full(t)
	for _, r := range releases {
		t.Run(r.commit[:7], func(t *testing.T) {
			old := r.program(t) // one after the other: most packages are the same
			t.Parallel()
			t.Run("clients", func(t *testing.T) { testUpgrade(t, r, old) })
			if r.format < 7 { // later versions have witnesses
				t.Run("witness", func(t *testing.T) { testUpgradeWitness(t, r, old) })
			}
			if r.format >= 5 { // HashKV of earlier versions differs, so wantEqual cannot compare them
				t.Run("snapshot", func(t *testing.T) { testUpgradeSnapshot(t, r, old) })
				t.Run("hold", func(t *testing.T) { testUpgradeHold(t, r, old) })
			}
		})
	}
}

func testUpgrade(t *testing.T, from release, old string) {
	c := &cluster{t: t, program: old, flags: slices.Concat(clusterFlags, []string{"--enable-v2=true", "--enable-distributed-tracing", "--distributed-tracing-address=127.0.0.1:1"})}
	c.bootstrap(3)
	before := c.storeAll(from.format >= 3)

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
				time.Sleep(2 * time.Millisecond) // other upgrades run at the same time
			}
		})
	}
	count := func() int { mu.Lock(); defer mu.Unlock(); return len(written) }
	end := func(m *clusterMember) {
		t.Helper()
		if err := m.Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		if code := m.code(t); code != 0 {
			t.Errorf("%s ended with %d:\n%s", m.name, code, m.output)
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
	if from.format < 3 { // the old members would not check any rights
		c.wantUsersRefused(c.members[0])
	} else {
		c.enableAuth()
		if _, err := c.root().AuthDisable(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	finishRecipes := func() {}
	if from.format >= 10 { // earlier versions cannot repeat a request
		finishRecipes = c.useQueueAndLock()
	}
	c.kill(c.members[1])
	run(c.members[1], kvorum)
	replace(c.members[0], old)
	replace(c.members[0], kvorum)
	replace(c.members[2], kvorum)
	if from.format == state.Format {
		replace(c.members[0], old)
		replace(c.members[0], kvorum)
	} else {
		raised := fmt.Sprintf(`"raised the format of the state","format":%d`, state.Format)
		c.await("the new format", func() bool {
			for _, m := range c.members {
				if strings.Contains(m.output.String(), raised) {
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
		if code := c.members[0].code(t); code != 1 || !strings.Contains(c.members[0].output.String(), newer) {
			t.Errorf("the old server ended with %d:\n%s", code, c.members[0].output)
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
		c.await("the refusal of the snapshot", func() bool { return strings.Contains(next.output.String(), newer) })
		c.kill(next) // the server that knows only format 1 ends by itself
		next.program = kvorum
		c.start(next, "existing")
		next.ready(t, next.client)
	}

	// There is no collector, so members that trace log this.
	c.await("a traced write", func() bool {
		return slices.ContainsFunc(c.members, func(m *clusterMember) bool { return strings.Contains(m.output.String(), "spans are being dropped") })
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
func testUpgradeSnapshot(t *testing.T, from release, old string) {
	c := &cluster{t: t, program: old, flags: steadyFlags, network: network.New()}
	c.bootstrap(3)
	leader := c.leader()
	others := c.others(leader)
	others[0].program = kvorum
	writes := writesBeyondLog
	if from.format < 7 { // these leaders keep no entries for the receiver, so writes may require a second snapshot
		writes = 0
	}
	c.interruptSnapshots(others[0], 2, writes)
	if _, err := leader.client.MoveLeader(t.Context(), others[0].id); err != nil {
		t.Fatal(err)
	}
	c.await("the new server to lead", func() bool { return c.status(others[1]).Leader == others[0].id })
	c.interruptSnapshots(others[1], 2, writesBeyondLog)
}

// wantUsersRefused expects a member to refuse all changes of users and roles, because
// another one does not know them.
func (c *cluster) wantUsersRefused(m *clusterMember) {
	c.t.Helper()
	ctx := c.t.Context()
	var calls sync.WaitGroup // each waits for the other members to be upgraded
	for name, change := range map[string]func() error{
		"auth enable":            func() error { _, err := m.client.AuthEnable(ctx); return err },
		"auth disable":           func() error { _, err := m.client.AuthDisable(ctx); return err },
		"user add":               func() error { _, err := m.client.UserAdd(ctx, "root", "password"); return err },
		"user delete":            func() error { _, err := m.client.UserDelete(ctx, "root"); return err },
		"user passwd":            func() error { _, err := m.client.UserChangePassword(ctx, "root", "other"); return err },
		"user grant-role":        func() error { _, err := m.client.UserGrantRole(ctx, "root", "root"); return err },
		"user revoke-role":       func() error { _, err := m.client.UserRevokeRole(ctx, "root", "root"); return err },
		"role add":               func() error { _, err := m.client.RoleAdd(ctx, "app"); return err },
		"role delete":            func() error { _, err := m.client.RoleDelete(ctx, "app"); return err },
		"role grant-permission":  func() error { _, err := m.client.RoleGrantPermission(ctx, "app", "a", "b", 0); return err },
		"role revoke-permission": func() error { _, err := m.client.RoleRevokePermission(ctx, "app", "a", "b"); return err },
	} {
		calls.Go(func() {
			if err := change(); err == nil || !strings.Contains(err.Error(), fault.MembersTooOld.Text) {
				c.t.Errorf("%s in a mixed cluster: %v, want %q", name, err, fault.MembersTooOld.Text)
			}
		})
	}
	calls.Wait()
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
