package services

import (
	"context"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/simhook"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// These operations make several calls in a row. If all of their attempts had one short timeout, they would never succeed.
func TestSlowNetwork_DelaysRegistrationsReportsAndJobs(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3, Flags: []string{"--heartbeat-interval=500", "--election-timeout=5000"}}, func(t *testing.T, c *cluster.Cluster) {
		setPool(t, c, "1")
		setDistance := func(d time.Duration) {
			for _, m := range c.Members {
				m.Host.SetDistance(d)
			}
		}
		setDistance(200 * time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		p := c.User().Client()
		startMachine(t, c, "distant", p)
		time.Sleep(30 * time.Second)
		if instances, err := p.Resolve(ctx, "web"); len(instances) != 1 {
			t.Errorf("the instances are %v: %v", instances, err)
		}
		if _, list, errs := c.Members[0].User().Try("machines /app/ --command-timeout=1m --dial-timeout=1m"); !strings.Contains(list, "distant") {
			t.Errorf("the machine has not reported: %s%s", list, errs)
		}
		setDistance(300 * time.Millisecond)
		if _, err := p.Enqueue(ctx, "mail", nil, nil); err != nil {
			t.Error(err)
		}
	})
}

// withLargeFleet is withCluster with servers that pace their clients as if there were thousands.
func withLargeFleet(t *testing.T, test func(t *testing.T, c *cluster.Cluster)) {
	simhook.PacedClients.Lower(1)
	defer simhook.PacedClients.Lower(0)
	cluster.Virtual(t, cluster.Options{Members: 3}, test)
}

// crowd gives each member the connections of a thousand idle clients.
func crowd(t *testing.T, c *cluster.Cluster) {
	for _, m := range c.Members {
		crowdAt(t, c, m.URL)
	}
	if n := c.Total("kvorum_client_connections"); n < 3000 {
		t.Fatalf("the members have only %v connections", n)
	}
}

// crowdAt opens the connections of a thousand idle clients to one URL.
func crowdAt(t *testing.T, c *cluster.Cluster, url string) {
	const preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + "\x00\x00\x00\x04\x00\x00\x00\x00\x00" // with empty settings
	for range 1000 {
		conn, err := c.Dial(t.Context(), "tcp", strings.TrimPrefix(url, "http://"))
		must(t, err)
		t.Cleanup(func() { conn.Close() })
		_, err = io.WriteString(conn, preface)
		must(t, err)
	}
	time.Sleep(time.Second)
}

// A machine follows a folder, reports, registers two instances, and resolves a service.
type machine struct {
	*client.Client
	value atomic.Value
}

func startMachine(t *testing.T, c *cluster.Cluster, name string, p *client.Client) *machine {
	m, ctx := &machine{Client: p}, within(t)
	_, err := client.Follow(ctx, p, "/app/", &client.FollowOptions[map[string]string]{
		Machine: name, Apply: func(keys map[string]string) error { m.value.Store(keys["pool"]); return nil },
	})
	must(t, err)
	for _, service := range []string{"web", "api"} {
		_, err = p.Register(ctx, service, client.Instance{ID: name, Addr: "127.0.0.1:80"}, nil)
		must(t, err)
	}
	_, err = p.Resolve(ctx, "web")
	must(t, err)
	return m
}

func setPool(t *testing.T, c *cluster.Cluster, value string) {
	t.Helper()
	_, err := c.User().Client().Put(within(t), "/app/pool", value)
	must(t, err)
}

const expiredLeases = "etcd_debugging_server_lease_expired_total"

func TestLargeFleet_AnIdleMachineSendsOneHeartbeat(t *testing.T) {
	testenv.Full(t)
	withLargeFleet(t, func(t *testing.T, c *cluster.Cluster) {
		setPool(t, c, "1")
		// The members' own catalogs send requests too, so the test compares two sizes. The store does not stand still.
		rates := func(names ...string) (received, sent float64) {
			for _, name := range names {
				startMachine(t, c, name, c.User().Client())
			}
			time.Sleep(10 * time.Second)
			received, sent = c.Total("grpc_server_msg_received_total"), c.Total("grpc_server_msg_sent_total")
			const renewals = `grpc_server_started_total{grpc_method="LeaseKeepAlive"`
			before := c.Total(renewals)
			for range 30 {
				_, err := c.Store().Put(within(t), "unrelated", "")
				must(t, err)
				time.Sleep(time.Second)
			}
			if n := c.Total(renewals) - before; n > 0 {
				t.Errorf("%v renewals beside the heartbeats", n)
			}
			return (c.Total("grpc_server_msg_received_total") - received) / 30, (c.Total("grpc_server_msg_sent_total") - sent) / 30
		}
		_, err := startMachine(t, c, "holder", c.User().Client()).Lock(within(t), "report", nil)
		must(t, err)
		receivedBefore, sentBefore := rates()
		received, sent := rates("a", "b", "c", "d", "e", "f", "g", "h", "i", "j")
		received, sent = (received-receivedBefore)/10, (sent-sentBefore)/10
		if received > 0.4 || sent > 0.4 || c.Total(expiredLeases) > 0 {
			t.Errorf("a machine sends %.2f messages a second and receives %.2f; %v leases have expired", received, sent, c.Total(expiredLeases))
		}
	})
}

func TestLargeFleet_OutlastsTheFailureOfAnyMember(t *testing.T) {
	testenv.Full(t)
	const limit = 6 * time.Second
	withLargeFleet(t, func(t *testing.T, c *cluster.Cluster) {
		setPool(t, c, "first")
		var all []*machine
		for _, name := range []string{"a", "b", "c", "d", "e", "f"} {
			all = append(all, startMachine(t, c, name, c.User().Client()))
		}
		for _, fault := range []struct {
			name   string
			strike func(*cluster.Member) (end func())
		}{
			{"frozen", (*cluster.Member).Freeze},
			{"cut off", (*cluster.Member).CutOff},
			{"killed", func(m *cluster.Member) func() { m.Kill(); return m.Restart }},
		} {
			for _, m := range c.Members {
				time.Sleep(5 * time.Second)
				began, end, value := time.Now(), fault.strike(m), m.Name+" is "+fault.name
				setPool(t, c, value)
				for _, machine := range all {
					wait.For(t, value, func() bool { return machine.value.Load() == value })
				}
				if took := time.Since(began); took > limit {
					t.Errorf("%s: a change has taken %v", value, took)
				}
				time.Sleep(time.Until(began.Add(13 * time.Second)))
				end()
				if n := c.Total(expiredLeases); n > 0 {
					t.Fatalf("%s: %v leases have expired", value, n)
				}
			}
		}
	})
}

func TestProxy_ForwardsTheHeartbeatsOfItsClients(t *testing.T) {
	withLargeFleet(t, func(t *testing.T, c *cluster.Cluster) {
		url := c.StartProxy("/team").URL
		for _, name := range []string{"a", "b", "c", "d"} {
			startMachine(t, c, name, c.User().At(url).Client())
		}
		time.Sleep(10 * time.Second)
		calls := func() float64 {
			return c.Total(`grpc_server_started_total{grpc_method="Txn"`) + c.Total(`grpc_server_started_total{grpc_method="LeaseKeepAlive"`)
		}
		before := calls()
		time.Sleep(30 * time.Second)
		if n := calls() - before; before == 0 || n > 0 || c.Total(expiredLeases) > 0 {
			t.Errorf("idle machines made %v calls after %v, and %v leases have expired", n, before, c.Total(expiredLeases))
		}

		const endpoint = "/team/kvorum/services/web/c"
		_, err := c.Store().Delete(within(t), endpoint)
		must(t, err)
		time.Sleep(5 * time.Second)
		if r, err := c.Store().Get(within(t), endpoint); err != nil || r.Count != 1 {
			t.Errorf("the instance has not returned: %v", err)
		}
	})
}

// checkHealthOften sends the health checks of some hundred idle clients, until stop is called.
func checkHealthOften(t *testing.T, c *cluster.Cluster, url string) (stop func()) {
	health := healthpb.NewHealthClient(c.User().At(url).Etcd().ActiveConnection())
	ctx, stop := context.WithCancel(t.Context())
	go func() {
		for pause.For(ctx, 5*time.Millisecond) {
			_, _ = health.Check(ctx, new(healthpb.HealthCheckRequest)) // the caller measures the effect
		}
	}()
	return stop
}

func TestProxy_PacesTheFleetThatOnlyItCanSee(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		url := c.StartProxy("").URL
		crowdAt(t, c, url)
		defer checkHealthOften(t, c, url)()
		time.Sleep(10 * time.Second)
		const machines, seconds = 8, 30
		for i := range machines {
			startMachine(t, c, strconv.Itoa(i), c.User().At(url).Client())
			time.Sleep(100 * time.Millisecond)
		}
		time.Sleep(10 * time.Second)
		const messages = `grpc_server_msg_received_total{grpc_method="Watch"`
		before := c.Total(messages)
		time.Sleep(seconds * time.Second)
		// In a small fleet, each machine would send a heartbeat every second.
		if n := c.Total(messages) - before; n == 0 || n > machines*seconds/3 || c.Total(expiredLeases) > 0 {
			t.Errorf("the members have received %v messages, and %v leases have expired", n, c.Total(expiredLeases))
		}
	})
}

func TestHeartbeat_FindsWhatOthersHaveChanged(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		setPool(t, c, "1")
		startMachine(t, c, "m", c.User().As("root").Client())
		root, ctx := c.User().As("root").Client(), within(t)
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
		c.EnableUsers(map[string][]string{"shop": {"readwrite --prefix /shop/"}})
		expect("/kvorum/reports/")
	})
}

func TestLongPoll_IsRejectedAtTheQuotaOfWatchers(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		c.EnableUsers(map[string][]string{"shop": {"readwrite --prefix /shop/"}})
		c.Admin().Run("quota set --for-user shop --watchers 1")
		heartbeatsOn(t, kvstore.WithPassword(c.Members[0].User().Conn(), "shop", cluster.Password)) // opens a watcher
		for user, want := range map[string]int{"shop": http.StatusTooManyRequests, "root": http.StatusOK} {
			c.User().As(user).Want("GET folder?prefix=/shop/&since=1&wait=5s", "", want, "")
		}
	})
}
