package scenarios

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/kvorum/kvorum/internal/base/logging"
	"github.com/kvorum/kvorum/test/internal/harness"
	"github.com/kvorum/kvorum/test/internal/harness/virtual"
	"github.com/kvorum/kvorum/test/internal/memnet"
)

const startTimeout = time.Minute

// A cluster is servers and their clients. Its methods must be called from the goroutine of the test.
type cluster struct {
	t       *testing.T
	network *memnet.Network
	members []*member
	clients *memnet.Host
	sockets *memnet.Process  // of all clients, which no fault strikes
	all     *clientv3.Client // uses the initial members
	web     *http.Client

	proxy *memnet.Host // nil until startProxy
}

// A member is a host with a server, across its restarts.
type member struct {
	c                  *cluster
	host               *memnet.Host
	name, url, peerURL string
	firstDir           string // a later --data-dir in flags replaces it
	flags              []string

	// Of the latest start.
	server *virtual.Server
	kill   func() // returns when the server has ended
}

// withCluster runs a test on virtual time, once the members m0, m1 and m2 serve.
func withCluster(t *testing.T, flags []string, test func(t *testing.T, c *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // synctest then reports the goroutines that are left
		c := &cluster{t: t, network: memnet.New(1, 500*time.Microsecond)}
		c.clients = c.network.Host(address(100))
		c.sockets = c.clients.Start()
		c.web = &http.Client{Transport: &http.Transport{DialContext: c.sockets.Dial, DisableKeepAlives: true}}
		for i := range 3 {
			c.add(fmt.Sprint("m", i), flags...)
		}
		harness.StartCluster(t, c.members, harness.Backend[*member]{
			Identify: (*member).identity, Timeout: startTimeout,
			Probe: func(m *member, ctx context.Context) error { return m.server.AwaitReady(ctx) },
			Launch: func(m *member, initialCluster string) harness.Process {
				m.flags = append(m.flags, initialCluster)
				m.start()
				return m.server
			},
		})
		c.all = c.client(c.members...)
		test(t, c)
	})
}

// address returns a loopback address, so that a connection that misses the simulated network cannot leave the real host.
func address(number int) netip.Addr { return netip.AddrFrom4([4]byte{127, 87, 1, byte(number)}) }

// add adds a member that has not started.
func (c *cluster) add(name string, flags ...string) *member {
	addr := address(1 + len(c.members))
	m := &member{
		c: c, host: c.network.Host(addr), name: name, firstDir: virtual.TempDir(c.t),
		url: fmt.Sprintf("http://%s:379", addr), peerURL: fmt.Sprintf("http://%s:380", addr),
	}
	m.flags = append(m.identity().Flags("--unsafe-no-fsync", "--bcrypt-cost=4"), flags...)
	c.members = append(c.members, m)
	return m
}

func (m *member) identity() harness.Member {
	return harness.Member{Name: m.name, DataDir: m.firstDir, ClientURL: m.url, PeerURL: m.peerURL, AdvertisedPeerURL: m.peerURL}
}

// start starts the server, and returns before it serves.
func (m *member) start() {
	t, sockets := m.c.t, m.host.Start()
	server, err := virtual.Start(context.Background(), virtual.Options{
		Flags: m.flags, Sockets: sockets, Logger: logging.NewTerminal(t.Output(), slog.LevelInfo).With("member", m.name),
		Failed: func(err error) { t.Errorf("%s has ended: %v", m.name, err) },
	})
	must(t, err)
	m.server = server
	m.kill = func() {
		server.Kill()
		sockets.Kill()
		<-server.Exited()
	}
	t.Cleanup(m.kill)
}

func (m *member) awaitReady() {
	m.c.t.Helper()
	if err := harness.AwaitServing(m.server, startTimeout, m.server.AwaitReady); err != nil {
		m.c.t.Fatalf("%s does not serve: %v", m.name, err)
	}
}

// restart kills the server if it runs, and returns when it serves again.
func (m *member) restart() {
	m.c.t.Helper()
	m.kill()
	m.start()
	m.awaitReady()
}

// cutOff separates a member from the others until heal is called. Clients still reach it.
func (m *member) cutOff() (heal func()) {
	var ends []func()
	for _, other := range m.c.others(m) {
		ends = append(ends, m.host.Separate(other.host))
	}
	return func() {
		for _, end := range ends {
			end()
		}
	}
}

func (c *cluster) others(m *member) []*member { return harness.Others(c.members, m) }

// leader waits until a member leads. All members must be running.
func (c *cluster) leader() *member {
	c.t.Helper()
	return harness.AwaitLeader(c.t, c.members, func(m *member) bool { return harness.Leads(within(c.t), c.all, m.url) })
}

func (c *cluster) dialer() grpc.DialOption {
	return grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		return c.sockets.Dial(ctx, "tcp", address)
	})
}

// client returns etcd's client for some members.
func (c *cluster) client(members ...*member) *clientv3.Client {
	c.t.Helper()
	cfg := clientv3.Config{DialOptions: []grpc.DialOption{c.dialer()}}
	for _, m := range members {
		cfg.Endpoints = append(cfg.Endpoints, m.url)
	}
	return harness.Connect(c.t, cfg)
}

// dial returns a connection that retries nothing.
func (m *member) dial() *grpc.ClientConn {
	m.c.t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+strings.TrimPrefix(m.url, "http://"), m.c.dialer(),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	must(m.c.t, err)
	m.c.t.Cleanup(func() { conn.Close() })
	return conn
}

// within returns a context whose deadline ends a test that would otherwise wait forever.
func within(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
