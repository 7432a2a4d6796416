package scenarios

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/kvorum/kvorum/config"
	"github.com/kvorum/kvorum/internal/base/logging"
	"github.com/kvorum/kvorum/internal/base/resolve"
	"github.com/kvorum/kvorum/internal/base/socket"
	"github.com/kvorum/kvorum/server"
	"github.com/kvorum/kvorum/test/internal/harness"
	"github.com/kvorum/kvorum/test/internal/memnet"
	"github.com/kvorum/kvorum/test/wait"
)

// A cluster is servers and their clients. Its methods must be called from the goroutine of the test.
type cluster struct {
	t       *testing.T
	network *memnet.Network
	members []*member
	clients *memnet.Host
	sockets *memnet.Process  // of all clients, which no fault strikes
	all     *clientv3.Client // uses the initial members
	web     *http.Client
}

// A member is a host with a server, across its restarts.
type member struct {
	c                  *cluster
	host               *memnet.Host
	name, url, peerURL string
	firstDir           string // a later --data-dir in flags replaces it
	flags              []string

	// Of the latest start.
	ready, ended chan struct{}
	kill         func() // returns when the server has ended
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
		for _, m := range c.members {
			m.flags = append(m.flags, harness.InitialCluster(c.members, (*member).identity))
			m.start()
		}
		for _, m := range c.members {
			m.awaitReady()
		}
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
		c: c, host: c.network.Host(addr), name: name, firstDir: c.t.TempDir(),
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
	t := m.c.t
	settings, _, err := config.ParseEmbedded(m.flags, nil)
	must(t, err)
	sockets, ready, ended := m.host.Start(), make(chan struct{}), make(chan struct{})
	ctx, stop := context.WithCancelCause(socket.WithListen(resolve.WithNetwork(context.Background(), sockets.Dial), sockets.Listen))
	go func() {
		defer close(ended)
		err := server.Run(ctx, server.Options{
			Settings: settings, Logger: logging.NewTerminal(t.Output(), slog.LevelInfo).With("member", m.name),
			Ready: func() { close(ready) }, DialPeer: sockets.Dial, NoDiskThread: true,
		})
		if ctx.Err() == nil {
			t.Errorf("%s has ended: %v", m.name, err)
		}
	}()
	m.ready, m.ended = ready, ended
	m.kill = func() {
		stop(server.ErrKilled)
		sockets.Kill()
		<-ended
	}
	t.Cleanup(m.kill)
}

func (m *member) awaitReady() {
	m.c.t.Helper()
	select {
	case <-m.ready:
	case <-m.ended:
		m.c.t.FailNow() // start has reported it
	case <-time.After(time.Minute):
		m.c.t.Fatalf("%s does not serve", m.name)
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

func (c *cluster) others(m *member) []*member {
	return slices.DeleteFunc(slices.Clone(c.members), func(other *member) bool { return other == m })
}

// leader waits until a member leads. All members must be running.
func (c *cluster) leader() *member {
	c.t.Helper()
	var i int
	wait.For(c.t, "a leader", func() bool {
		i = slices.IndexFunc(c.members, func(m *member) bool {
			s, err := c.all.Status(within(c.t), m.url)
			return err == nil && s.Leader == s.Header.MemberId
		})
		return i >= 0
	})
	return c.members[i]
}

func (c *cluster) dialer() grpc.DialOption {
	return grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		return c.sockets.Dial(ctx, "tcp", address)
	})
}

// client returns etcd's client for some members.
func (c *cluster) client(members ...*member) *clientv3.Client {
	c.t.Helper()
	cfg := clientv3.Config{DialOptions: []grpc.DialOption{c.dialer()}, Logger: zap.NewNop()}
	for _, m := range members {
		cfg.Endpoints = append(cfg.Endpoints, m.url)
	}
	client, err := clientv3.New(cfg)
	must(c.t, err)
	c.t.Cleanup(func() { client.Close() })
	return client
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
