package resolve

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"sync"
	"time"

	"golang.org/x/net/http/httpproxy"
)

// A Network connects as net.Dialer.DialContext does.
type Network func(ctx context.Context, network, address string) (net.Conn, error)

// Environment replaces what a Dialer takes from the operating system. Tests put one into the context that they pass to
// client.New, as Config.Context, or to proxy.Run.
type Environment struct {
	Network Network                 // receives host names unresolved, except those in Hosts
	Hosts   map[string][]net.IPAddr // names that are not looked up
	Proxy   string                  // replaces HTTPS_PROXY and NO_PROXY
}

type environmentKey struct{}

// WithEnvironment returns a context whose Dialer uses e.
func WithEnvironment(ctx context.Context, e Environment) context.Context {
	return context.WithValue(ctx, environmentKey{}, e)
}

// WithNetwork returns a context whose Dialer connects through n.
func WithNetwork(ctx context.Context, n Network) context.Context {
	return WithEnvironment(ctx, Environment{Network: n})
}

// Route says how a connection uses the HTTP proxy in HTTPS_PROXY. No route uses it for Unix sockets, loopback addresses
// or the hosts in NO_PROXY.
type Route int

// The routes.
const (
	Direct      Route = iota // ignore the proxy
	Proxied                  // use only the proxy, as other gRPC clients do
	DirectFirst              // also try the proxy if the direct route fails or is silent
)

// demotedMax limits the addresses that a Dialer remembers.
const demotedMax = 32

// Dialer opens all connections of one client or proxy to its cluster, for gRPC and HTTP. It is safe for concurrent use.
// The zero value ignores HTTPS_PROXY.
type Dialer struct {
	// Immutable.
	environment Environment
	proxyFor    func(*url.URL) (*url.URL, error) // may be nil

	mu struct {
		sync.Mutex
		demoted []string // IP addresses with ports; the latest comes last
	}
}

// NewDialer returns a Dialer for the environment of a context, or else that of the process.
func NewDialer(ctx context.Context) *Dialer {
	e, replaced := ctx.Value(environmentKey{}).(Environment)
	proxies := httpproxy.FromEnvironment()
	if replaced {
		proxies = &httpproxy.Config{HTTPSProxy: e.Proxy}
	}
	return &Dialer{environment: e, proxyFor: proxies.ProxyFunc()}
}

// Dial connects to an address. The timeout applies to each IP address of its host; 0 means none.
func (d *Dialer) Dial(ctx context.Context, route Route, network, address string, timeout time.Duration) (net.Conn, error) {
	direct := func(ctx context.Context) (net.Conn, error) { return d.dialHost(ctx, network, address, timeout) }
	if route == Direct || network != "tcp" || d.proxyFor == nil {
		return direct(ctx)
	}
	proxy, err := d.proxyFor(&url.URL{Scheme: "https", Host: address})
	if err != nil || proxy == nil {
		return direct(ctx)
	}
	proxied := func(ctx context.Context) (net.Conn, error) { return d.tunnel(ctx, proxy, address, timeout) }
	if route == Proxied {
		return proxied(ctx)
	}
	return dialAny(ctx, []attempt{direct, proxied})
}

// Demote makes later connections try the other addresses of a host before this one. A frozen server still accepts
// connections, so only the caller can notice that it has failed.
func (d *Dialer) Demote(remote net.Addr) {
	d.mu.Lock()
	defer d.mu.Unlock()
	list := slices.DeleteFunc(d.mu.demoted, func(address string) bool { return address == remote.String() })
	list = append(list, remote.String())
	d.mu.demoted = list[max(0, len(list)-demotedMax):]
}

// dialHost connects to any address of a host, without a proxy.
func (d *Dialer) dialHost(ctx context.Context, network, address string, timeout time.Duration) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(address) // the network reports a malformed address
	ips, known := d.environment.Hosts[host]
	if !known {
		_, err := netip.ParseAddr(host)
		isName := err != nil && host != "" && (network == "tcp" || network == "udp")
		if !isName || d.environment.Network != nil {
			return d.dialAddress(ctx, network, address, timeout)
		}
		if ips, err = Addresses(ctx, host); err != nil {
			return nil, &net.OpError{Op: "dial", Net: network, Err: err}
		}
	}
	var attempts []attempt
	for _, address := range d.order(ips, port) {
		attempts = append(attempts, func(ctx context.Context) (net.Conn, error) {
			return d.dialAddress(ctx, network, address, timeout)
		})
	}
	return dialAny(ctx, attempts)
}

// order returns the addresses in the order in which to try them.
func (d *Dialer) order(ips []net.IPAddr, port string) (addresses []string) {
	for _, ip := range ips {
		addresses = append(addresses, net.JoinHostPort(ip.String(), port))
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	slices.SortStableFunc(addresses, func(a, b string) int {
		return cmp.Compare(slices.Index(d.mu.demoted, a), slices.Index(d.mu.demoted, b))
	})
	return addresses
}

func (d *Dialer) dialAddress(ctx context.Context, network, address string, timeout time.Duration) (net.Conn, error) {
	if d.environment.Network == nil {
		return (&net.Dialer{Timeout: timeout}).DialContext(ctx, network, address)
	}
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	return d.environment.Network(ctx, network, address)
}
