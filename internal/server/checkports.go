package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/system/configerr"
	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/system/netaddr"
	"github.com/kvorum/kvorum/internal/transport/listen"
	"github.com/kvorum/kvorum/internal/transport/socket"
)

// A listenAddress is one socket that a server opens.
type listenAddress struct {
	flag, network, name string
	lacksCertificate    bool
}

const dnsFlag = "--listen-dns"

// listenAddresses returns the sockets of a server, beginning with those for peers.
func listenAddresses(s *config.Server) (all []listenAddress) {
	clients, peers, http, metrics := new(ports).of(s)
	for _, port := range []portSettings{peers, clients, http, metrics} {
		for _, u := range port.urls {
			network, name, secure, _ := listen.Address(u) // the settings have only valid schemes
			if a := (listenAddress{port.flag, network, name, secure && !hasCertificate(port.tls)}); !slices.Contains(all, a) {
				all = append(all, a)
			}
		}
	}
	if s.ListenDNS != "" && !s.Witness {
		all = append(all, listenAddress{flag: dnsFlag, network: "tcp", name: s.ListenDNS})
	}
	return all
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

// ports tries each socket, except those that a running member would give up for the restart.
func (r rehearsal) ports(ctx context.Context) (errs []error) {
	s, all := r.settings, listenAddresses(r.settings)
	var held []listenAddress
	if r.listening != nil {
		held = listenAddresses(r.listening)
	}
	isPeerPortUsed := false
	for i, a := range all {
		earlier := slices.IndexFunc(all[:i], func(b listenAddress) bool { return a.overlaps(b) && (a.flag != b.flag || a.name != b.name) })
		var err error
		switch {
		case a.lacksCertificate:
			err = configerr.Anywhere(fmt.Errorf("%s needs a certificate for TLS", a.name))
		case earlier >= 0 && (!s.ReusePort || a.network != "tcp" || a.flag == dnsFlag):
			err = fmt.Errorf("%s is also an address of %s", a.name, all[earlier].flag)
			if a.name == all[earlier].name {
				err = configerr.Anywhere(err)
			}
		case a.flag != dnsFlag && slices.Contains(held, a) && !a.isLost():
			// An attempt would fail, and then search all sockets and processes for the holder.
		default:
			isHeld := slices.ContainsFunc(held, a.overlaps)
			if err = r.try(ctx, a, isHeld); errors.Is(err, syscall.EADDRINUSE) {
				isPeerPortUsed = isPeerPortUsed || i == 0
				if isHeld || (r.listening == nil && r.mayBeOfMember(err, isPeerPortUsed)) {
					err = nil
				}
			}
		}
		if a.flag != dnsFlag || earlier >= 0 { // the errors of DNS name their flag
			err = prefixed(a.flag, err)
		}
		errs = append(errs, err)
	}
	return errs
}

// mayBeOfMember reports whether the member that is going to restart may hold an address that is in use. The settings may lack its
// data directory, since a systemd unit can set that, and only root learns who holds an address.
func (r rehearsal) mayBeOfMember(inUse error, isPeerPortUsed bool) bool {
	running := false
	if r.start != nil && r.start.HasData() {
		var err error
		if running, err = host.IsRunning(r.start.Dir); err == nil && !running {
			return false
		}
	}
	if e, ok := errors.AsType[*socket.InUseError](inUse); ok && e.Holder != "" {
		return strings.Contains(e.Holder, "kvorum") || strings.Contains(e.Holder, "etcd")
	}
	return running || isPeerPortUsed
}

// try opens and closes a TCP socket. It only examines the path of a Unix socket, because a start replaces that file.
func (r rehearsal) try(ctx context.Context, a listenAddress, isHeld bool) error {
	s := *r.settings
	switch {
	case a.flag == dnsFlag:
		dns, err := listenForDNS(&s)
		if err == nil {
			dns.Close()
		} else if errors.As(err, new(*net.AddrError)) {
			err = configerr.Anywhere(err)
		}
		return err
	case a.network == "unix" && isHeld:
		return nil
	case a.network == "unix":
		return r.checkSocketFile(ctx, a.name)
	}
	o := socketOptions(&s, nil)
	o.ReusePort = false // it would take connections from a running member
	l, err := listen.Listen(ctx, []url.URL{{Scheme: "http", Host: a.name}}, o)
	if err == nil {
		l.Close()
	} else if s.ReusePort && errors.Is(err, syscall.EADDRINUSE) {
		return nil
	}
	return err
}

func (r rehearsal) checkSocketFile(ctx context.Context, name string) error {
	switch info, err := os.Lstat(name); {
	case len(name) > len(syscall.RawSockaddrUnix{}.Path):
		return fmt.Errorf("%s is too long for a socket", name)
	case strings.HasPrefix(name, "@"): // an abstract socket has no file
	case err != nil && r.creates(filepath.Dir(name)):
		return nil
	case err != nil:
		return checkWritable(filepath.Dir(name), "listen", name)
	case info.Mode().Type() != os.ModeSocket:
		return fmt.Errorf("%s exists and is not a socket", name)
	}
	c, err := new(net.Dialer).DialContext(ctx, "unix", name)
	if err != nil {
		return nil // the start removes a stale socket
	}
	c.Close()
	return &socket.InUseError{Address: name, Err: syscall.EADDRINUSE}
}
