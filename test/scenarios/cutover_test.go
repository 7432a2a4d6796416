package scenarios

import (
	"context"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/ctl"
	"github.com/kvorum/kvorum/internal/base/resolve"
	"github.com/kvorum/kvorum/test/wait"
)

// keepRunning calls a function that must not return before stop is called.
func keepRunning(t *testing.T, name string, run func(context.Context) any) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if result := run(ctx); ctx.Err() == nil {
			t.Errorf("%s has ended: %v", name, result)
		}
	})
	return func() { cancel(); running.Wait() }
}

// startCommand is keepRunning for a command that has this member as its only endpoint.
func (m *member) startCommand(args ...string) (stop func()) {
	return keepRunning(m.c.t, strings.Join(args, " "), func(ctx context.Context) any {
		var out, errs strings.Builder
		root := ctl.New("kvorum")
		root.SetArgs(append(args, "--endpoints="+m.url))
		root.SetOut(&out)
		root.SetErr(&errs)
		ctl.Run(resolve.WithNetwork(ctx, m.c.sockets.Dial), root)
		return errs.String()
	})
}

// redirectTo sends the clients of this member to another.
func (m *member) redirectTo(other *member) {
	address := func(m *member) netip.AddrPort { return netip.MustParseAddrPort(strings.TrimPrefix(m.url, "http://")) }
	m.c.clients.Redirect(map[netip.AddrPort]netip.AddrPort{address(m): address(other)})
}

func TestCutover_EndsNoWorkerOrWaitingLock(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		source, standby := c.members[1], c.startStandby()
		p, done := c.program("", source.url), make(chan string, 2)
		work := func(at *member, queue string) (stop func()) {
			worker := c.program("", at.url)
			return keepRunning(t, "the worker at the "+queue, func(ctx context.Context) any {
				return worker.Work(ctx, queue, func(context.Context, client.Job) error { done <- queue; return nil }, nil)
			})
		}
		for _, queue := range []string{"source", "standby"} {
			must(t, errorOf(p.Enqueue(within(t), queue, nil, nil)))
		}
		must(t, errorOf(p.Lock(within(t), "l", nil)))
		defer source.startCommand("lock", "l", "--ttl=5")()
		defer standby.startCommand("lock", "l", "--ttl=5")()
		defer work(standby, "standby")()
		time.Sleep(2 * time.Second)

		must(t, standby.promote(false))
		defer source.startCommand("lock", "l", "--ttl=5")()
		defer work(source, "source")()
		time.Sleep(15 * time.Second) // the leases of the source's clients expire

		source.redirectTo(standby)
		promoted := c.client(standby)
		wait.For(t, "both jobs, and three entries of the lock", func() bool {
			r, err := promoted.Get(within(t), "l/", clientv3.WithPrefix())
			return err == nil && r.Count == 3 && len(done) == 2
		})
	})
}

// The store is replaced between two renewals, so the waiter sees no error.
func TestLock_WaiterJoinsAgainAtAStoreThatLacksItsEntry(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		source, standby := c.members[1], c.startStandby()
		standby.host.Separate(c.members[0].host)
		must(t, standby.promote(true))
		must(t, errorOf(c.all.Put(within(t), "l/holder", "")))
		defer source.startCommand("lock", "l", "--ttl=60")()
		time.Sleep(2 * time.Second)

		source.redirectTo(standby)
		source.kill()
		time.Sleep(time.Minute)
		if r, err := c.client(standby).Get(within(t), "l/", clientv3.WithPrefix()); err != nil || r.Count != 1 {
			t.Errorf("the entries: %v, %v", r, err)
		}
	})
}

func TestSync_StartsDuringAnOutage(t *testing.T) {
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		m, dir := c.members[0], t.TempDir()
		must(t, errorOf(c.all.Put(within(t), "/app/a", "1")))
		m.kill()
		defer m.startCommand("sync", "/app/", dir, "--user=app:secret")()
		time.Sleep(15 * time.Second)
		m.start()
		wait.For(t, "the file", func() bool { return errorOf(os.Stat(filepath.Join(dir, "a"))) == nil })
	})
}

func TestLock_WaitsForeverForAClusterThatIsDown(t *testing.T) {
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		m := c.members[0]
		m.kill()
		defer m.startCommand("lock", "l", "--wait=forever")()
		defer m.startCommand("elect", "l", "me", "--wait=forever", "--user=app:secret")()
		time.Sleep(30 * time.Second)
		m.start()
		wait.For(t, "both entries", func() bool {
			r, err := c.all.Get(within(t), "l/", clientv3.WithPrefix())
			return err == nil && r.Count == 2
		})
	})
}
