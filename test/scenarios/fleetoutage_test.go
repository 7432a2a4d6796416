package scenarios

import (
	"context"
	"fmt"
	stdlog "log"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/base/resolve"
	"github.com/kvorum/kvorum/internal/testenv"
)

// spreadMachines starts machines whose heartbeats are spread over one interval, and waits until they are idle.
func (c *cluster) spreadMachines(count int, user string, urls ...string) (all []*machine) {
	for i := range count {
		all = append(all, c.machine(fmt.Sprint("machine-", i), c.program(user, urls...)))
		time.Sleep(3400 * time.Millisecond / time.Duration(count))
	}
	time.Sleep(10 * time.Second)
	return all
}

// strikeAll lets a fault last at all members for some time.
func (c *cluster) strikeAll(length time.Duration, strike func(*member) (end func())) {
	for _, m := range c.members {
		defer strike(m)()
	}
	time.Sleep(length)
}

func (m *member) freeze() (end func()) { return m.host.Freeze() }

// expectRecovery checks that all machines receive a change within a time after a fault, and have kept their leases.
func (c *cluster) expectRecovery(all []*machine, limit time.Duration) {
	c.t.Helper()
	const election = 5 * time.Second
	time.Sleep(election)
	_, err := all[0].Put(within(c.t), "/app/pool", "recovered")
	must(c.t, err)
	time.Sleep(limit - election)
	for i, m := range all {
		if m.value.Load() != "recovered" {
			c.t.Errorf("machine %d is not current", i)
		}
	}
	if n := c.total(expiredLeases); n > 0 {
		c.t.Errorf("%v leases have expired", n)
	}
}

// To its clients, an overloaded cluster looks like one that is frozen or has no leader. If they kept retrying, the overload
// would outlast its cause.
func TestLargeFleet_WaitsForTheEndOfAnOutage(t *testing.T) {
	testenv.Full(t)
	for name, strike := range map[string]func(*member) func(){"frozen": (*member).freeze, "leaderless": (*member).cutOff} {
		t.Run(name, func(t *testing.T) {
			withLargeFleet(t, func(t *testing.T, c *cluster) {
				c.setPool("first")
				all := c.spreadMachines(20, "", c.urls()...)
				calls := func() float64 { return c.total("grpc_server_started_total") / float64(len(all)) }
				before := calls()
				c.strikeAll(15*time.Second, strike)
				c.expectRecovery(all, 20*time.Second)
				n := calls() - before
				t.Logf("%.1f calls for each machine, including those of the members' own catalogs", n)
				if n > 40 {
					t.Error("want at most 40")
				}
			})
		})
	}
}

// A busy member pauses for its garbage collections, which can cause an election. If thousands of clients reacted to that, they
// would overload the cluster. A heartbeat can wait for only a third of the interval, however, since a client must notice a silent
// member within half of its TTL. After a longer loss, some machines check their members, but none loses a lease.
func TestLargeFleet_IgnoresABriefLossOfTheLeader(t *testing.T) {
	testenv.Full(t)
	withLargeFleet(t, func(t *testing.T, c *cluster) {
		c.setPool("first")
		all := c.spreadMachines(30, "", c.urls()...)
		const checks = `grpc_server_started_total{grpc_method="Check"`
		checksAfter := func(loss time.Duration) float64 {
			before := c.total(checks)
			for _, follower := range c.others(c.leader()) {
				heal := follower.cutOff()
				time.Sleep(loss)
				heal()
				time.Sleep(10 * time.Second)
			}
			return c.total(checks) - before
		}
		if n := checksAfter(800 * time.Millisecond); n > 0 {
			t.Errorf("%v health checks from %d machines", n, len(all))
		}
		n, expired := checksAfter(1300*time.Millisecond), c.total("etcd_debugging_server_lease_expired_total")
		if n > 1.5*float64(len(all)) || expired > 0 {
			t.Errorf("after a longer loss: %v health checks from %d machines, and %v expired leases", n, len(all), expired)
		}
	})
}

func TestLargeFleet_ResumesItsCalls(t *testing.T) {
	testenv.Full(t)
	outage := func(length time.Duration) func(*cluster) {
		return func(c *cluster) { c.strikeAll(length, (*member).cutOff) }
	}
	proxy := func(c *cluster) []string { return []string{c.startProxy("")} }
	for name, test := range map[string]struct {
		urls  func(*cluster) []string
		fault func(*cluster)
	}{
		"after an outage that outlasts all timeouts": {(*cluster).urls, outage(100 * time.Second)},
		"at an only endpoint":                        {func(c *cluster) []string { return c.urls()[:1] }, outage(15 * time.Second)},
		"at a proxy":                                 {proxy, outage(15 * time.Second)},
		"after a firewall has dropped its connections": {(*cluster).urls, func(c *cluster) {
			c.clients.Hang()
			time.Sleep(10 * time.Second)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withLargeFleet(t, func(t *testing.T, c *cluster) {
				c.setPool("first")
				c.enableUsers()
				all := c.spreadMachines(6, "root", test.urls(c)...)
				test.fault(c)
				c.expectRecovery(all, 40*time.Second)
			})
		})
	}
}

func TestLargeFleet_KeepsItsLeasesBehindATCPBalancer(t *testing.T) {
	testenv.Full(t)
	withLargeFleet(t, func(t *testing.T, c *cluster) {
		c.setPool("first")
		followers := c.others(c.leader()) // an election would extend the leases
		var all []*machine
		for i := range 8 {
			var connections atomic.Int64
			balance := func(ctx context.Context, network, _ string) (net.Conn, error) {
				to := followers[min(connections.Add(1)/4, 1)] // the first two spare connections reach the frozen member again
				return c.sockets.Dial(ctx, network, strings.TrimPrefix(to.url, "http://"))
			}
			p, err := client.New(client.Config{Endpoints: c.urls()[:1], Context: resolve.WithNetwork(context.Background(), balance)})
			must(t, err)
			t.Cleanup(func() { p.Close() })
			all = append(all, c.machine(fmt.Sprint("machine-", i), p))
			time.Sleep(430 * time.Millisecond)
		}
		time.Sleep(10 * time.Second)
		thaw := followers[0].freeze()
		time.Sleep(15 * time.Second)
		thaw()
		c.expectRecovery(all, 10*time.Second)
	})
}

func TestLargeFleet_ReportsAnOutageWhileItWaits(t *testing.T) {
	testenv.Full(t)
	withLargeFleet(t, func(t *testing.T, c *cluster) {
		var log strings.Builder
		defer stdlog.SetOutput(stdlog.Writer())
		c.setPool("first")
		c.spreadMachines(1, "", c.urls()...)
		stdlog.SetOutput(&log)
		c.strikeAll(12*time.Second, (*member).freeze)
		stdlog.SetOutput(t.Output())
		if n := strings.Count(log.String(), "no member has confirmed a request"); n != 3 {
			t.Errorf("want one line for the folder and for each instance:\n%s", &log)
		}
	})
}
