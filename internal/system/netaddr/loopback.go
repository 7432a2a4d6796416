package netaddr

import (
	"net"
	"net/netip"
	"net/url"
	"strings"
)

// This file finds the URLs and addresses that no other machine can reach.

// OnlyLoopback reports whether all URLs lead back to the machine that dials them.
func OnlyLoopback(urls ...string) bool {
	for _, text := range urls {
		u, err := url.Parse(text)
		if err != nil {
			return false
		}
		if strings.HasPrefix(u.Scheme, "unix") || u.Hostname() == "localhost" {
			continue
		}
		if ip, err := netip.ParseAddr(u.Hostname()); err != nil || !ip.Unmap().IsLoopback() {
			return false
		}
	}
	return true
}

// ListensOnLoopback reports whether the local address of a connection is one that no other machine can reach.
func ListensOnLoopback(local net.Addr) bool {
	switch a := local.(type) {
	case *net.TCPAddr:
		return a.IP.IsLoopback()
	case *net.UnixAddr:
		return true
	}
	return false
}
