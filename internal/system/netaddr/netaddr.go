// Package netaddr classifies IP addresses, and finds those of this machine.
package netaddr

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"regexp"

	"github.com/kvorum/kvorum/internal/system/resolve"
)

// IsLocal reports whether a server on this machine can listen on a host.
func IsLocal(host string) bool {
	c, err := net.ListenPacket("udp", net.JoinHostPort(host, "0"))
	if err == nil {
		c.Close()
	}
	return err == nil
}

// sharedSpace is the range of carrier-grade NAT (RFC 6598), which overlay networks use too.
var sharedSpace = netip.MustParsePrefix("100.64.0.0/10")

// IsPublic reports whether a host is an IP address that is routed on the internet.
func IsPublic(host string) bool {
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsGlobalUnicast() && !ip.IsPrivate() && !sharedSpace.Contains(ip.Unmap())
}

// dnsName requires a letter in the last label, so that a mistyped IP address is not a name.
var dnsName = regexp.MustCompile(`^([\w-]+\.)*[\w-]*[A-Za-z][\w-]*\.?$`)

// IsName reports whether a host is a DNS name other than localhost.
func IsName(host string) bool { return host != "localhost" && dnsName.MatchString(host) }

// Named returns the addresses of this machine to which a name resolves. It omits loopback addresses if there are others.
func Named(ctx context.Context, name string) ([]string, error) {
	all, err := resolve.Addresses(ctx, name)
	if err != nil {
		return nil, err
	}
	var external, loopback []string
	for _, a := range all {
		switch host := a.IP.String(); {
		case !IsLocal(host):
		case a.IP.IsLoopback():
			loopback = append(loopback, host)
		default:
			external = append(external, host)
		}
	}
	switch {
	case len(external) > 0:
		return external, nil
	case len(loopback) > 0:
		return loopback, nil
	}
	return nil, errors.New("the name resolves to no address of this machine")
}

// Source returns the address from which this machine connects to HOST:PORT, or a lasting one in its place. With the
// network "udp", it sends nothing, and only consults the routing table.
func Source(ctx context.Context, network, target string) (string, error) {
	dialer := net.Dialer{Timeout: resolve.Timeout}
	c, err := dialer.DialContext(ctx, network, target)
	if err != nil {
		return "", err
	}
	defer c.Close()
	host, _, err := net.SplitHostPort(c.LocalAddr().String())
	host, _ = Lasting(host)
	return host, err
}
