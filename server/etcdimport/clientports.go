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

	"github.com/kvorum/kvorum/config"
	"github.com/kvorum/kvorum/internal/base/loopback"
	"github.com/kvorum/kvorum/proxy"
)

// retargetInterval is how often a port that forwards looks for changed etcd members.
const retargetInterval = time.Second

// clientPorts are the TCP ports for clients during a swap. They either forward connections to etcd or hold them.
//
// They forward bytes, not calls. If this member ended the TLS connection, etcd would see the member's certificate in
// place of the client's, and give every client that user's permissions.
type clientPorts struct {
	urls config.URLs
	log  *slog.Logger

	targets    atomic.Pointer[[]etcdMember]
	forwarding bool
	stop       func() // closes the ports; nil if they are closed
}

func (c *clientPorts) close() {
	if c.stop != nil {
		c.stop()
	}
	c.stop, c.forwarding = nil, false
}

// ports returns one URL for each TCP address. An http and an https URL may share one.
func (c *clientPorts) ports() (ports []url.URL) {
	for _, u := range c.urls {
		shared := slices.ContainsFunc(ports, func(other url.URL) bool { return other.Host == u.Host })
		if (u.Scheme == "http" || u.Scheme == "https") && !shared {
			ports = append(ports, u)
		}
	}
	return ports
}

// hold listens without accepting. Clients then wait, whereas refused ones would back off for longer and longer.
func (c *clientPorts) hold() error {
	if c.stop != nil && !c.forwarding {
		return nil
	}
	c.close()
	var listeners []net.Listener
	c.stop = func() {
		for _, l := range listeners {
			l.Close()
		}
	}
	for _, u := range c.ports() {
		l, err := net.Listen("tcp", u.Host)
		if err != nil {
			return fmt.Errorf("--listen-client-urls: %w", err)
		}
		listeners = append(listeners, l)
	}
	return nil
}

// forward forwards new connections to these members.
func (c *clientPorts) forward(ctx context.Context, members []etcdMember) error {
	c.targets.Store(&members)
	if c.forwarding {
		return nil
	}
	c.close()
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	c.forwarding = true
	c.stop = func() {
		cancel()
		running.Wait()
	}
	for _, u := range c.ports() {
		if len(c.endpoints(u)) == 0 {
			c.log.Warn("this port is closed until the takeover: no etcd member advertises a client URL with its scheme",
				"listen-client-url", u.String())
			continue
		}
		started := make(chan error, 2)
		running.Go(func() {
			started <- proxy.RunTCP(ctx, proxy.TCPOptions{
				Lookup: func(context.Context) ([]string, error) { return c.endpoints(u), nil },
				Listen: u.Host, RetryDelay: retargetInterval, Logger: c.log,
				Listening: func(net.Addr) { started <- nil },
			})
		})
		if err := <-started; err != nil {
			return fmt.Errorf("--listen-client-urls: %w", err)
		}
	}
	return nil
}

// endpoints returns the addresses to which a port forwards. It leaves out the loopback addresses of members on other
// hosts, which would lead back to this one.
func (c *clientPorts) endpoints(port url.URL) (addresses []string) {
	for _, m := range *c.targets.Load() {
		for _, address := range m.ClientURLs {
			u, err := url.Parse(address)
			if err != nil || u.Scheme != port.Scheme {
				continue
			}
			local := loopback.Only(address) || net.ParseIP(u.Hostname()).IsUnspecified()
			if !local || (loopback.Only(m.PeerURLs...) && !c.listensOn(*u)) {
				addresses = append(addresses, u.Host)
			}
		}
	}
	return addresses
}

// listensOn reports whether a local address may be that of this member.
func (c *clientPorts) listensOn(local url.URL) bool {
	ip := net.ParseIP(local.Hostname())
	return slices.ContainsFunc(c.urls, func(u url.URL) bool {
		own := net.ParseIP(u.Hostname())
		distinct := ip.IsLoopback() && own != nil && !own.IsUnspecified() && !own.Equal(ip)
		return u.Port() == local.Port() && !distinct
	})
}
