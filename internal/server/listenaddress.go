package server

import (
	"context"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/system/netaddr"
	"github.com/kvorum/kvorum/internal/transport/listen"
	"github.com/kvorum/kvorum/internal/transport/socket"
)

// A listenAddress is one socket that the settings call for. The start reserves these sockets, and the checks before a restart and
// before a conversion try them.
type listenAddress struct {
	flag, network, name string
	lacksCertificate    bool
}

const dnsFlag = "--listen-dns"

// listenAddresses returns the sockets of a server, beginning with those for peers.
func listenAddresses(s *config.Server) []listenAddress {
	clients, peers, http, metrics := new(ports).of(s)
	return slices.Concat(peers.addresses(), clients.addresses(), http.addresses(), metrics.addresses(), dnsAddresses(s))
}

func (port portSettings) addresses() (all []listenAddress) {
	for _, u := range port.urls {
		network, name, secure, _ := listen.Address(u) // the settings have only valid schemes
		if a := (listenAddress{port.flag, network, name, secure && !hasCertificate(port.tls)}); !slices.Contains(all, a) {
			all = append(all, a)
		}
	}
	return all
}

func dnsAddresses(s *config.Server) []listenAddress {
	if s.ListenDNS == "" || s.Witness {
		return nil
	}
	return []listenAddress{{flag: dnsFlag, network: "tcp", name: s.ListenDNS}}
}

// bind opens and closes a TCP socket or the DNS port. A pool, which may be nil, keeps the TCP socket open.
func (a listenAddress) bind(ctx context.Context, s config.Server, pool *socket.Pool) error {
	if a.flag == dnsFlag {
		dns, err := listenForDNS(&s)
		if err == nil {
			dns.Close()
		}
		return err
	}
	u := url.URL{Scheme: "http", Host: a.name} // the certificate may not exist yet
	if a.lacksCertificate {
		u.Scheme = "https" // Listen reports the mistake
	}
	l, err := listen.Listen(ctx, []url.URL{u}, socketOptions(&s, pool))
	if err == nil {
		l.Close()
	}
	return err
}

// overlaps reports whether one of two sockets would occupy the address of the other.
func (a listenAddress) overlaps(b listenAddress) bool {
	if a.network != "tcp" || b.network != "tcp" {
		return a.network == b.network && a.name == b.name
	}
	hostA, portA, _ := net.SplitHostPort(strings.Replace(a.name, "localhost:", "127.0.0.1:", 1))
	hostB, portB, _ := net.SplitHostPort(strings.Replace(b.name, "localhost:", "127.0.0.1:", 1))
	isAny := func(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }
	return portA == portB && portA != "0" && portA != "" && (hostA == hostB || isAny(hostA) || isAny(hostB))
}

// isLost reports whether this machine lacks the IP address.
func (a listenAddress) isLost() bool {
	ip, _, _ := net.SplitHostPort(a.name) // a Unix socket has none
	return net.ParseIP(ip).IsGlobalUnicast() && !netaddr.IsLocal(ip)
}
