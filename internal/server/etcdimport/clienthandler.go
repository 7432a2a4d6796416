package etcdimport

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/proxy"
	"github.com/kvorum/kvorum/internal/system/netaddr"
	"github.com/kvorum/kvorum/internal/transport/socket"
)

// retargetInterval is how often a port that forwards looks for changed etcd members, and tries one again that was
// unreachable. It is etcd's default election timeout, the time that etcd needs to recover from such a change.
const retargetInterval = time.Second

// clientHandler handles the TCP ports for clients during a swap. It either forwards connections to etcd or holds them.
//
// It forwards bytes, not calls. If this member ended the TLS connection, etcd would see the member's certificate in
// place of the client's, and give every client that user's permissions.
type clientHandler struct {
	urls    config.URLs
	sockets *socket.Pool
	log     *slog.Logger

	targets atomic.Pointer[[]etcdMember]
	stop    func() // nil unless it forwards
}

// stopForwarding closes the forwarded connections.
func (c *clientHandler) stopForwarding() {
	if c.stop != nil {
		c.stop()
	}
	c.stop = nil
}

func (c *clientHandler) borrow(ctx context.Context, u url.URL) (net.Listener, error) {
	l, err := c.sockets.Borrow(u.Host, func() (net.Listener, error) {
		return socket.Listen(ctx, net.ListenConfig{}, "tcp", u.Host)
	})
	if err != nil {
		return nil, fmt.Errorf("--listen-client-urls: %w", err)
	}
	return l, nil
}

// ports returns one URL for each TCP address. An http and an https URL may share one.
func (c *clientHandler) ports() (ports []url.URL) {
	for _, u := range c.urls {
		shared := slices.ContainsFunc(ports, func(other url.URL) bool { return other.Host == u.Host })
		if (u.Scheme == "http" || u.Scheme == "https") && !shared {
			ports = append(ports, u)
		}
	}
	return ports
}

// hold listens without accepting. Clients then wait, whereas refused ones would back off for longer and longer.
func (c *clientHandler) hold(ctx context.Context) error {
	c.stopForwarding()
	for _, u := range c.ports() {
		l, err := c.borrow(ctx, u)
		if err != nil {
			return err
		}
		l.Close() // The socket stays open.
	}
	return nil
}

// forward forwards new connections to these members.
func (c *clientHandler) forward(ctx context.Context, members []etcdMember) error {
	c.targets.Store(&members)
	if c.stop != nil {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	stopRejecting := func() {}
	c.stop = func() {
		stopRejecting()
		cancel()
		running.Wait()
	}
	for _, u := range c.ports() {
		if len(c.endpoints(u)) == 0 {
			c.log.Warn("this port is closed until the takeover: no etcd member advertises a client URL with its scheme",
				"listen-client-url", u.String())
			continue
		}
		l, err := c.borrow(ctx, u)
		if err != nil {
			return err
		}
		started := make(chan error, 2)
		running.Go(func() {
			started <- proxy.RunTCP(ctx, proxy.TCPOptions{
				Lookup:   func(context.Context) ([]string, error) { return c.endpoints(u), nil },
				Listener: l, RetryDelay: retargetInterval, Logger: c.log,
				Listening: func(net.Addr) { started <- nil },
			})
		})
		if err := <-started; err != nil {
			return fmt.Errorf("--listen-client-urls: %w", err)
		}
	}
	stopRejecting = c.sockets.RejectUnused()
	return nil
}

// endpoints returns the addresses to which a port forwards. It leaves out the loopback addresses of members on other
// hosts, which would lead back to this one.
func (c *clientHandler) endpoints(port url.URL) (addresses []string) {
	for _, m := range *c.targets.Load() {
		for _, address := range m.ClientURLs {
			u, err := url.Parse(address)
			if err != nil || u.Scheme != port.Scheme {
				continue
			}
			local := netaddr.OnlyLoopback(address) || net.ParseIP(u.Hostname()).IsUnspecified()
			if !local || (netaddr.OnlyLoopback(m.PeerURLs...) && !c.listensOn(*u)) {
				addresses = append(addresses, u.Host)
			}
		}
	}
	return addresses
}

// listensOn reports whether a local address may be that of this member.
func (c *clientHandler) listensOn(local url.URL) bool {
	ip := net.ParseIP(local.Hostname())
	return slices.ContainsFunc(c.urls, func(u url.URL) bool {
		own := net.ParseIP(u.Hostname())
		distinct := ip.IsLoopback() && own != nil && !own.IsUnspecified() && !own.Equal(ip)
		return u.Port() == local.Port() && !distinct
	})
}
