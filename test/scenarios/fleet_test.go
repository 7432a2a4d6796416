package scenarios

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/base/knob"
	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/base/resolve"
	"github.com/kvorum/kvorum/internal/base/socket"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/proxy"
	"github.com/kvorum/kvorum/test/wait"
)

// program returns kvorum's client for some endpoints.
func (c *cluster) program(user string, urls ...string) *client.Client {
	c.t.Helper()
	p, err := client.New(client.Config{
		Endpoints: urls, Username: user, Password: user, Context: resolve.WithNetwork(context.Background(), c.sockets.Dial),
	})
	must(c.t, err)
	c.t.Cleanup(func() { p.Close() })
	return p
}

func (c *cluster) urls() (all []string) {
	for _, m := range c.members {
		all = append(all, m.url)
	}
	return all
}

// startProxy starts a proxy for all members, and returns its URL.
func (c *cluster) startProxy(namespace string) string {
	c.proxy = c.network.Host(address(50))
	sockets, ended, listen := c.proxy.Start(), make(chan error), address(50).String()+":379"
	ctx, stop := context.WithCancel(socket.WithListen(resolve.WithNetwork(context.Background(), sockets.Dial), sockets.Listen))
	o := proxy.Options{Endpoints: c.urls(), Listen: listen, Namespace: namespace, Logger: slog.New(slog.NewTextHandler(c.t.Output(), nil))}
	go func() { ended <- proxy.Run(ctx, o) }()
	c.t.Cleanup(func() {
		stop()
		must(c.t, <-ended)
	})
	time.Sleep(time.Second)
	return "http://" + listen
}

// withLargeFleet is withCluster with servers that pace their clients as if there were thousands.
func withLargeFleet(t *testing.T, test func(t *testing.T, c *cluster)) {
	knob.PacedClients.Lower(1)
	defer knob.PacedClients.Lower(0)
	withCluster(t, nil, test)
}

// crowd gives each member the connections of a thousand idle clients.
func (c *cluster) crowd() {
	for _, m := range c.members {
		c.crowdAt(m.url)
	}
	if n := c.total("kvorum_client_connections"); n < 3000 {
		c.t.Fatalf("the members have only %v connections", n)
	}
}

// crowdAt opens the connections of a thousand idle clients to one URL.
func (c *cluster) crowdAt(url string) {
	const preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + "\x00\x00\x00\x04\x00\x00\x00\x00\x00" // with empty settings
	for range 1000 {
		conn, err := c.sockets.Dial(c.t.Context(), "tcp", strings.TrimPrefix(url, "http://"))
		must(c.t, err)
		c.t.Cleanup(func() { conn.Close() })
		_, err = io.WriteString(conn, preface)
		must(c.t, err)
	}
	time.Sleep(time.Second)
}

// total returns the sum of a metric over all members.
func (c *cluster) total(name string) (sum float64) {
	found := false
	for _, m := range c.members {
		r, err := c.web.Get(m.url + "/metrics")
		must(c.t, err)
		text, err := io.ReadAll(r.Body)
		must(c.t, err)
		r.Body.Close()
		for line := range strings.Lines(string(text)) {
			if strings.HasPrefix(line, name) {
				fields := strings.Fields(line)
				n, _ := strconv.ParseFloat(fields[len(fields)-1], 64)
				sum, found = sum+n, true
			}
		}
	}
	if !found {
		c.t.Errorf("no member has the metric %s", name)
	}
	return sum
}

// A machine follows a folder, reports, registers two instances, and resolves a service.
type machine struct {
	*client.Client
	value atomic.Value
}

func (c *cluster) machine(name string, p *client.Client) *machine {
	m, ctx := &machine{Client: p}, within(c.t)
	_, err := client.Follow(ctx, p, "/app/", &client.FollowOptions[map[string]string]{
		Machine: name, Apply: func(keys map[string]string) error { m.value.Store(keys["pool"]); return nil },
	})
	must(c.t, err)
	for _, service := range []string{"web", "api"} {
		_, err = p.Register(ctx, service, client.Instance{ID: name, Addr: "127.0.0.1:80"}, nil)
		must(c.t, err)
	}
	_, err = p.Resolve(ctx, "web")
	must(c.t, err)
	return m
}

func (c *cluster) setPool(value string) {
	c.t.Helper()
	_, err := c.program("", c.urls()...).Put(within(c.t), "/app/pool", value)
	must(c.t, err)
}

const expiredLeases = "etcd_debugging_server_lease_expired_total"

func TestLargeFleet_AnIdleMachineSendsOneHeartbeat(t *testing.T) {
	testenv.Full(t)
	withLargeFleet(t, func(t *testing.T, c *cluster) {
		c.setPool("1")
		// The members' own catalogs send requests too, so the test compares two sizes. The store does not stand still.
		rates := func(names ...string) (received, sent float64) {
			for _, name := range names {
				c.machine(name, c.program("", c.urls()...))
			}
			time.Sleep(10 * time.Second)
			received, sent = c.total("grpc_server_msg_received_total"), c.total("grpc_server_msg_sent_total")
			const renewals = `grpc_server_started_total{grpc_method="LeaseKeepAlive"`
			before := c.total(renewals)
			for range 30 {
				_, err := c.all.Put(within(t), "unrelated", "")
				must(t, err)
				time.Sleep(time.Second)
			}
			if n := c.total(renewals) - before; n > 0 {
				t.Errorf("%v renewals beside the heartbeats", n)
			}
			return (c.total("grpc_server_msg_received_total") - received) / 30, (c.total("grpc_server_msg_sent_total") - sent) / 30
		}
		_, err := c.machine("holder", c.program("", c.urls()...)).Lock(within(t), "report", nil)
		must(t, err)
		receivedBefore, sentBefore := rates()
		received, sent := rates("a", "b", "c", "d", "e", "f", "g", "h", "i", "j")
		received, sent = (received-receivedBefore)/10, (sent-sentBefore)/10
		if received > 0.4 || sent > 0.4 || c.total(expiredLeases) > 0 {
			t.Errorf("a machine sends %.2f messages a second and receives %.2f; %v leases have expired", received, sent, c.total(expiredLeases))
		}
	})
}

func TestLargeFleet_OutlastsTheFailureOfAnyMember(t *testing.T) {
	testenv.Full(t)
	const limit = 6 * time.Second
	withLargeFleet(t, func(t *testing.T, c *cluster) {
		c.setPool("first")
		var all []*machine
		for _, name := range []string{"a", "b", "c", "d", "e", "f"} {
			all = append(all, c.machine(name, c.program("", c.urls()...)))
		}
		for _, fault := range []struct {
			name   string
			strike func(*member) (end func())
		}{
			{"frozen", (*member).freeze},
			{"cut off", (*member).cutOff},
			{"killed", func(m *member) func() { m.kill(); return m.restart }},
		} {
			for _, m := range c.members {
				time.Sleep(5 * time.Second)
				began, end, value := time.Now(), fault.strike(m), m.name+" is "+fault.name
				c.setPool(value)
				for _, machine := range all {
					wait.For(t, value, func() bool { return machine.value.Load() == value })
				}
				if took := time.Since(began); took > limit {
					t.Errorf("%s: a change has taken %v", value, took)
				}
				time.Sleep(time.Until(began.Add(13 * time.Second)))
				end()
				if n := c.total(expiredLeases); n > 0 {
					t.Fatalf("%s: %v leases have expired", value, n)
				}
			}
		}
	})
}

func TestProxy_ForwardsTheHeartbeatsOfItsClients(t *testing.T) {
	withLargeFleet(t, func(t *testing.T, c *cluster) {
		url := c.startProxy("/team")
		for _, name := range []string{"a", "b", "c", "d"} {
			c.machine(name, c.program("", url))
		}
		time.Sleep(10 * time.Second)
		calls := func() float64 {
			return c.total(`grpc_server_started_total{grpc_method="Txn"`) + c.total(`grpc_server_started_total{grpc_method="LeaseKeepAlive"`)
		}
		before := calls()
		time.Sleep(30 * time.Second)
		if n := calls() - before; before == 0 || n > 0 || c.total(expiredLeases) > 0 {
			t.Errorf("idle machines made %v calls after %v, and %v leases have expired", n, before, c.total(expiredLeases))
		}

		const endpoint = "/team/kvorum/services/web/c"
		_, err := c.all.Delete(within(t), endpoint)
		must(t, err)
		time.Sleep(5 * time.Second)
		if r, err := c.all.Get(within(t), endpoint); err != nil || r.Count != 1 {
			t.Errorf("the instance has not returned: %v", err)
		}
	})
}

// checkHealthOften sends the health checks of some hundred idle clients, until stop is called.
func (c *cluster) checkHealthOften(url string) (stop func()) {
	health := healthpb.NewHealthClient(c.client(&member{url: url}).ActiveConnection())
	ctx, stop := context.WithCancel(c.t.Context())
	go func() {
		for pause.For(ctx, 5*time.Millisecond) {
			_, _ = health.Check(ctx, new(healthpb.HealthCheckRequest)) // the caller measures the effect
		}
	}()
	return stop
}

func TestProxy_PacesTheFleetThatOnlyItCanSee(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		url := c.startProxy("")
		c.crowdAt(url)
		defer c.checkHealthOften(url)()
		time.Sleep(10 * time.Second)
		const machines, seconds = 8, 30
		for i := range machines {
			c.machine(strconv.Itoa(i), c.program("", url))
			time.Sleep(100 * time.Millisecond)
		}
		time.Sleep(10 * time.Second)
		const messages = `grpc_server_msg_received_total{grpc_method="Watch"`
		before := c.total(messages)
		time.Sleep(seconds * time.Second)
		// In a small fleet, each machine would send a heartbeat every second.
		if n := c.total(messages) - before; n == 0 || n > machines*seconds/3 || c.total(expiredLeases) > 0 {
			t.Errorf("the members have received %v messages, and %v leases have expired", n, c.total(expiredLeases))
		}
	})
}

func TestHeartbeat_FindsWhatOthersHaveChanged(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		c.setPool("1")
		c.machine("m", c.program("root", c.urls()...))
		root, ctx := c.program("root", c.urls()...), within(t)
		expect := func(prefix string) clientv3.LeaseID {
			t.Helper()
			time.Sleep(5 * time.Second)
			r, err := root.Get(ctx, prefix, clientv3.WithPrefix())
			if err != nil || len(r.Kvs) == 0 {
				t.Fatalf("%s has no keys: %v", prefix, err)
			}
			return clientv3.LeaseID(r.Kvs[0].Lease)
		}
		for _, prefix := range []string{"/kvorum/services/web/", "/kvorum/services/kvorum-sync/"} { // no watch covers these
			_, err := root.Revoke(ctx, expect(prefix))
			must(t, err)
			expect(prefix)
			_, err = root.Delete(ctx, prefix, clientv3.WithPrefix())
			must(t, err)
			expect(prefix)
		}
		c.enableUsers()
		expect("/kvorum/reports/")
	})
}

// enableUsers enables authentication, with root and a user "shop" for the prefix /shop/. Each has its name as the password.
func (c *cluster) enableUsers() {
	ctx, check := within(c.t), func(_ any, err error) { c.t.Helper(); must(c.t, err) }
	for _, name := range []string{"root", "shop"} {
		check(c.all.UserAdd(ctx, name, name))
		check(c.all.RoleAdd(ctx, name))
		check(c.all.UserGrantRole(ctx, name, name))
	}
	check(c.all.RoleGrantPermission(ctx, "shop", "/shop/", "/shop0", clientv3.PermissionType(clientv3.PermReadWrite)))
	check(c.all.AuthEnable(ctx))
}

func TestLongPoll_IsRejectedAtTheQuotaOfWatchers(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		c.enableUsers()
		statusOf := func(user, method, path string) int {
			request, err := http.NewRequest(method, c.members[0].url+"/api/v1/"+path, nil)
			must(t, err)
			request.SetBasicAuth(user, user)
			r, err := c.web.Do(request)
			must(t, err)
			r.Body.Close()
			return r.StatusCode
		}
		wait.For(t, "the quota", func() bool { return statusOf("root", http.MethodPut, "quotas/user?user=shop&watchers=1") < 300 })
		heartbeatsOn(t, coord.WithPassword(c.members[0].dial(), "shop", "shop")) // opens a watcher
		for user, want := range map[string]int{"shop": http.StatusTooManyRequests, "root": http.StatusOK} {
			if got := statusOf(user, http.MethodGet, "folder?prefix=/shop/&since=1&wait=5s"); got != want {
				t.Errorf("the poll of %s has status %d, want %d", user, got, want)
			}
		}
	})
}
