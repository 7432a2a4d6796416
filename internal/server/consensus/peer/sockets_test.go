package peer

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/system/resolve"
	"github.com/kvorum/kvorum/internal/testenv/memnet"
	"github.com/kvorum/kvorum/internal/transport/socket"
)

// latency is the shortest time that a write takes to arrive on virtual time.
const latency = time.Millisecond

// A network connects the members of a test. They all listen on 127.0.0.1, where port 1 is closed.
type network struct {
	t    *testing.T
	ctx  context.Context // selects the listeners of packages socket and listen
	dial resolve.Network
}

// virtual runs a test on virtual time, with sockets in memory. Their writes never block.
func virtual(t *testing.T, test func(t *testing.T, w network)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		host, port := netip.MustParseAddr("127.0.0.1"), uint16(1)
		sockets := memnet.New(1, latency).Host(host).Start()
		listen := func(ctx context.Context, network, _ string) (net.Listener, error) {
			port++
			return sockets.Listen(ctx, network, netip.AddrPortFrom(host, port).String())
		}
		test(t, network{t, socket.WithListen(context.Background(), listen), sockets.Dial})
	})
}

// kernel returns the network of the operating system, for tests that depend on full socket buffers, resets or half-closed
// connections. They run on real time, so they must not depend on how long anything takes.
func kernel(t *testing.T) network { return network{t, context.Background(), resolve.Dial} }

// onEachNetwork runs a test on virtual time, and again with the kernel's sockets, to which senders can write without blocking.
func onEachNetwork(t *testing.T, test func(t *testing.T, w network)) {
	t.Run("virtual", func(t *testing.T) { virtual(t, test) })
	t.Run("kernel", func(t *testing.T) { test(t, kernel(t)) })
}

// listen listens on a free port.
func (w network) listen() net.Listener {
	w.t.Helper()
	l, err := socket.Listen(w.ctx, net.ListenConfig{}, "tcp", "127.0.0.1:0")
	must(w.t, err)
	return l
}

// dialURL is Options.Dial for http URLs.
func (w network) dialURL(ctx context.Context, url string) (net.Conn, error) {
	return w.dial(ctx, "tcp", strings.TrimPrefix(url, "http://"))
}

// start starts a member that knows no others.
func (w network) start(id uint64, change ...func(*Options)) *node {
	w.t.Helper()
	return w.startOn(w.listen(), id, change...)
}
