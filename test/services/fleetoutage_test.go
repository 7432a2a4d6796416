package services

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
	"github.com/kvorum/kvorum/internal/system/resolve"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestLargeFleet_KeepsShortLeasesWhenAMemberFreezes(t *testing.T) {
	withLargeFleet(t, func(t *testing.T, c *cluster.Cluster) {
		for i := range 12 {
			p := c.User().Client()
			_, err := p.Register(within(t), "web", client.Instance{ID: fmt.Sprint(i), Addr: "127.0.0.1:80"}, &client.RegisterOptions{TTL: 3 * time.Second})
			must(t, err)
			if i%2 == 0 { // its watch stream carries heartbeats; the others renew by separate calls
				_, err = p.Resolve(within(t), "web")
				must(t, err)
			}
			time.Sleep(130 * time.Millisecond)
		}
		for _, m := range c.Others(c.Leader()) { // an election would extend the leases
			time.Sleep(5 * time.Second)
			thaw := m.Freeze()
			time.Sleep(8 * time.Second)
			thaw()
			if n := c.Total(expiredLeases); n > 0 {
				t.Fatalf("%s was frozen: %v leases have expired", m.Name, n)
			}
		}
	})
}

// spreadMachines starts machines whose heartbeats are spread over one interval, and waits until they are idle.
func spreadMachines(t *testing.T, c *cluster.Cluster, count int, user string, urls ...string) (all []*machine) {
	for i := range count {
		all = append(all, startMachine(t, c, fmt.Sprint("machine-", i), c.User().As(user).At(urls...).Client()))
		time.Sleep(3400 * time.Millisecond / time.Duration(count))
	}
	time.Sleep(10 * time.Second)
	return all
}

// strikeAll lets a fault last at all members for some time.
func strikeAll(c *cluster.Cluster, length time.Duration, strike func(*cluster.Member) (end func())) {
	for _, m := range c.Members {
		defer strike(m)()
	}
	time.Sleep(length)
}

// expectRecovery checks that all machines receive a change within a time after a fault, and have kept their leases.
func expectRecovery(t *testing.T, c *cluster.Cluster, all []*machine, limit time.Duration) {
	t.Helper()
	const election = 5 * time.Second
	time.Sleep(election)
	_, err := all[0].Put(within(t), "/app/pool", "recovered")
	must(t, err)
	time.Sleep(limit - election)
	for i, m := range all {
		if m.value.Load() != "recovered" {
			t.Errorf("machine %d is not current", i)
		}
	}
	if n := c.Total(expiredLeases); n > 0 {
		t.Errorf("%v leases have expired", n)
	}
}

// To its clients, an overloaded cluster looks like one that is frozen or has no leader. If they kept retrying, the overload
// would outlast its cause.
func TestLargeFleet_WaitsForTheEndOfAnOutage(t *testing.T) {
	testenv.Full(t)
	for name, strike := range map[string]func(*cluster.Member) func(){"frozen": (*cluster.Member).Freeze, "leaderless": (*cluster.Member).CutOff} {
		t.Run(name, func(t *testing.T) {
			withLargeFleet(t, func(t *testing.T, c *cluster.Cluster) {
				setPool(t, c, "first")
				all := spreadMachines(t, c, 20, "", c.URLs()...)
				calls := func() float64 { return c.Total("grpc_server_started_total") / float64(len(all)) }
				before := calls()
				strikeAll(c, 15*time.Second, strike)
				expectRecovery(t, c, all, 20*time.Second)
				n := calls() - before
				t.Logf("%.1f calls for each machine, including those of the members' own catalogs", n)
				if n > 40 {
					t.Error("want at most 40")
				}
			})
		})
	}
}

// An outage uses up the budgets of the clients, and only the next timely heartbeat refills them.
func TestLargeFleet_KeepsItsLeasesWhenAMemberFreezesAfterAnOutage(t *testing.T) {
	testenv.Full(t)
	for name, tt := range map[string]struct {
		strike        func(*cluster.Member) func()
		length, pause time.Duration
	}{
		"soon after a partition": {(*cluster.Member).CutOff, 12 * time.Second, 3 * time.Second},
		"during the recovery":    {(*cluster.Member).Freeze, 20 * time.Second, 1500 * time.Millisecond},
		"after the recovery":     {(*cluster.Member).Freeze, 14 * time.Second, 6 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withLargeFleet(t, func(t *testing.T, c *cluster.Cluster) {
				setPool(t, c, "first")
				all := spreadMachines(t, c, 20, "", c.URLs()...)
				strikeAll(c, tt.length, tt.strike)
				time.Sleep(tt.pause)
				thaw := c.Others(c.Leader())[0].Freeze() // an election would extend the leases
				time.Sleep(15 * time.Second)
				thaw()
				expectRecovery(t, c, all, 10*time.Second)
			})
		})
	}
}

// A busy member pauses for its garbage collections, which can cause an election. If thousands of clients reacted to that, they
// would overload the cluster. A heartbeat can wait for only a third of the interval, however, since a client must notice a silent
// member within half of its TTL. After a longer loss, some machines check their members, but none loses a lease.
func TestLargeFleet_IgnoresABriefLossOfTheLeader(t *testing.T) {
	testenv.Full(t)
	withLargeFleet(t, func(t *testing.T, c *cluster.Cluster) {
		setPool(t, c, "first")
		all := spreadMachines(t, c, 30, "", c.URLs()...)
		const checks = `grpc_server_started_total{grpc_method="Check"`
		checksAfter := func(loss time.Duration) float64 {
			before := c.Total(checks)
			for _, follower := range c.Others(c.Leader()) {
				heal := follower.CutOff()
				time.Sleep(loss)
				heal()
				time.Sleep(10 * time.Second)
			}
			return c.Total(checks) - before
		}
		if n := checksAfter(800 * time.Millisecond); n > 0 {
			t.Errorf("%v health checks from %d machines", n, len(all))
		}
		n, expired := checksAfter(1300*time.Millisecond), c.Total("etcd_debugging_server_lease_expired_total")
		if n > 1.5*float64(len(all)) || expired > 0 {
			t.Errorf("after a longer loss: %v health checks from %d machines, and %v expired leases", n, len(all), expired)
		}
	})
}

func TestLargeFleet_ResumesItsCalls(t *testing.T) {
	testenv.Full(t)
	outage := func(length time.Duration) func(*cluster.Cluster) {
		return func(c *cluster.Cluster) { strikeAll(c, length, (*cluster.Member).CutOff) }
	}
	proxy := func(c *cluster.Cluster) []string { return []string{c.StartProxy("").URL} }
	for name, test := range map[string]struct {
		urls  func(*cluster.Cluster) []string
		fault func(*cluster.Cluster)
	}{
		"after an outage that outlasts all timeouts": {(*cluster.Cluster).URLs, outage(100 * time.Second)},
		"at an only endpoint":                        {func(c *cluster.Cluster) []string { return c.URLs()[:1] }, outage(15 * time.Second)},
		"at a proxy":                                 {proxy, outage(15 * time.Second)},
		"after a firewall has dropped its connections": {(*cluster.Cluster).URLs, func(c *cluster.Cluster) {
			c.Clients.Hang()
			time.Sleep(10 * time.Second)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withLargeFleet(t, func(t *testing.T, c *cluster.Cluster) {
				setPool(t, c, "first")
				c.EnableUsers(map[string][]string{"shop": {"readwrite --prefix /shop/"}})
				all := spreadMachines(t, c, 6, "root", test.urls(c)...)
				test.fault(c)
				expectRecovery(t, c, all, 40*time.Second)
			})
		})
	}
}

func TestLargeFleet_KeepsItsLeasesBehindATCPBalancer(t *testing.T) {
	testenv.Full(t)
	withLargeFleet(t, func(t *testing.T, c *cluster.Cluster) {
		setPool(t, c, "first")
		followers := c.Others(c.Leader()) // an election would extend the leases
		var all []*machine
		for i := range 8 {
			var connections atomic.Int64
			balance := func(ctx context.Context, network, _ string) (net.Conn, error) {
				to := followers[min(connections.Add(1)/4, 1)] // the first two spare connections reach the frozen member again
				return c.Dial(ctx, network, to.Addr)
			}
			p, err := client.New(client.Config{Endpoints: c.URLs()[:1], Context: resolve.WithNetwork(context.Background(), balance)})
			must(t, err)
			t.Cleanup(func() { p.Close() })
			all = append(all, startMachine(t, c, fmt.Sprint("machine-", i), p))
			time.Sleep(430 * time.Millisecond)
		}
		time.Sleep(10 * time.Second)
		thaw := followers[0].Freeze()
		time.Sleep(15 * time.Second)
		thaw()
		expectRecovery(t, c, all, 10*time.Second)
	})
}

func TestLargeFleet_ReportsAnOutageWhileItWaits(t *testing.T) {
	testenv.Full(t)
	withLargeFleet(t, func(t *testing.T, c *cluster.Cluster) {
		var log strings.Builder
		defer stdlog.SetOutput(stdlog.Writer())
		setPool(t, c, "first")
		spreadMachines(t, c, 1, "", c.URLs()...)
		stdlog.SetOutput(&log)
		strikeAll(c, 12*time.Second, (*cluster.Member).Freeze)
		stdlog.SetOutput(t.Output())
		if n := strings.Count(log.String(), "no member has confirmed a request"); n != 3 {
			t.Errorf("want one line for the folder and for each instance:\n%s", &log)
		}
	})
}
