package config

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/netaddr"
	"github.com/kvorum/kvorum/internal/system/resolve"
)

// A side is the peer port or the client port.
type side struct {
	flag, advertised string // names of the settings
	listen, own      *URLs
	tls              TLS
}

// derivedSides returns the ports whose addresses are not given.
func (s *Server) derivedSides() []side {
	return slices.DeleteFunc([]side{
		{"listen-peer-urls", "initial-advertise-peer-urls", &s.ListenPeerURLs, &s.InitialAdvertisePeerURLs, s.PeerTLS},
		{"listen-client-urls", "advertise-client-urls", &s.ListenClientURLs, &s.AdvertiseClientURLs, s.ClientTLS},
	}, func(one side) bool { return s.IsSet(one.flag) || len(*one.listen) == 0 })
}

// deriveAddresses sets the addresses of a member that other machines have to reach, unless they are given.
func (p *parser) deriveAddresses(s *Server) error {
	remote, err := s.remoteMembers()
	sides := s.derivedSides()
	if err != nil || len(sides) == 0 || (len(remote) == 0 && s.Host == "") {
		return err
	}
	advertised, addresses, err := p.hosts(s, remote)
	if err != nil {
		return err
	}
	for _, side := range sides {
		at := func(hosts ...string) (urls URLs) {
			for _, host := range hosts {
				for _, u := range *side.listen {
					u.Host = net.JoinHostPort(host, u.Port())
					urls = append(urls, u)
				}
			}
			if side.tls.certified() || s.PeerTLS.Cluster {
				secure(urls)
			}
			return urls
		}
		if !p.isGiven(side.advertised) {
			*side.own = at(advertised)
		}
		listen := at(addresses...)
		if side.flag == "listen-client-urls" {
			// Linux does not let a listener on all addresses share its port with the one on localhost.
			if net.ParseIP(advertised).IsUnspecified() && runtime.GOOS == "linux" {
				return fmt.Errorf("config: --host=%s: must be one address of this machine; to listen on all, set "+
					"--listen-client-urls and --advertise-client-urls", s.Host)
			}
			for _, local := range *side.listen { // where clients on this machine expect it
				if slices.Contains(addresses, "127.0.0.1") {
					// The same address under another name would be in use. An https and an http URL may share one.
					local.Host = net.JoinHostPort("127.0.0.1", local.Port())
				}
				listen = append(listen, local)
			}
		}
		*side.listen = listen
		if s.Host == "" {
			p.note(slog.LevelInfo, "listening on %s, so that the other members can connect; use --%s to change that", listen, side.flag)
		}
	}
	return nil
}

// hosts returns the host that a member advertises, and the addresses that it listens on. Without Host, both are its
// recorded address, or else the one from which it reaches the members at remote.
func (p *parser) hosts(s *Server, remote []string) (advertised string, addresses []string, err error) {
	host := s.Host
	if unbracketed, ok := strings.CutPrefix(host, "["); ok { // as in URLs
		host = strings.TrimSuffix(unbracketed, "]")
	}
	switch {
	case host == "":
		if host = s.recordedHost(); host == "" {
			if host, err = p.address(remote...); err != nil {
				return "", nil, fmt.Errorf("config: cannot determine the address of this machine: set --host: %w", err)
			}
		}
		s.derivedHost = host
	case netaddr.IsName(host):
		if addresses, err = p.named(context.Background(), host); err != nil {
			return "", nil, fmt.Errorf("config: --host=%s: %w", host, err)
		}
		if !net.ParseIP(addresses[0]).IsLoopback() {
			return host, addresses, nil
		}
		// Debian gives a machine's own name the address 127.0.1.1, while the other members resolve it to the real one.
		if source, ok := p.addressToward(remote); ok {
			p.note(slog.LevelInfo, "--host=%s resolves to %s here, so this member also listens on %s", host, addresses[0], source)
			addresses = append([]string{source}, addresses...)
		} else {
			p.note(slog.LevelWarn, "--host=%s resolves to %s here, which other machines cannot reach: correct /etc/hosts", host, addresses[0])
		}
		return host, addresses, nil
	case host != "localhost" && net.ParseIP(host) == nil:
		return "", nil, fmt.Errorf("config: --host=%s: must be a DNS name or an IP address of this machine, without a port", s.Host)
	}
	return host, []string{host}, nil
}

// addressToward returns the address from which this machine reaches the members at remote. A public one is accepted only for
// members with public addresses, because a private network may come up later than the default route.
func (p *parser) addressToward(remote []string) (source string, ok bool) {
	if len(remote) == 0 {
		return "", false
	}
	source, err := p.address(remote...)
	if err != nil || net.ParseIP(source).IsLoopback() {
		return "", false
	}
	return source, !netaddr.IsPublic(source) || slices.ContainsFunc(remote, func(address string) bool {
		host, _, _ := net.SplitHostPort(address) // remoteMembers has checked it
		if !netaddr.IsName(host) {
			return netaddr.IsPublic(host)
		}
		all, _ := resolve.Addresses(context.Background(), host) // an unknown name is not public
		return len(all) > 0 && netaddr.IsPublic(all[0].IP.String())
	})
}

// recordedHost returns bootstrap.Identity.Host of the data directory, or "".
func (s *Server) recordedHost() string {
	var identity struct {
		Host string `json:"host"`
	}
	text, err := os.ReadFile(filepath.Join(datadir.Find(s.DataDir), datadir.Identity))
	if err != nil || json.Unmarshal(text, &identity) != nil || net.ParseIP(identity.Host) == nil {
		return "" // the server reports a damaged file
	}
	return identity.Host
}

// DerivedHost returns the address that a member listens on because no setting names one, or "".
func (s *Server) DerivedHost() string { return s.derivedHost }

// WithDerivedHost returns a copy of the settings with another DerivedHost.
func (s *Server) WithDerivedHost(host string) *Server {
	moved := *s
	moved.derivedHost = host
	move := func(urls *URLs) {
		*urls = slices.Clone(*urls)
		for i, u := range *urls {
			if u.Hostname() == s.derivedHost {
				(*urls)[i].Host = net.JoinHostPort(host, u.Port())
			}
		}
	}
	for _, side := range moved.derivedSides() {
		move(side.listen)
		if !s.IsSet(side.advertised) {
			move(side.own)
		}
	}
	return &moved
}

// remoteMembers returns the addresses of --join that are on other machines.
func (s *Server) remoteMembers() (remote []string, err error) {
	for _, given := range s.Join {
		address := given
		if !strings.Contains(address, "://") {
			address = "http://" + address
		}
		parsed, err := ParseURLs([]string{address})
		if err != nil || parsed[0].Scheme[0] != 'h' || parsed[0].Hostname() == "" {
			return nil, fmt.Errorf("config: --join=%s: must be HOST:PORT of a member", hidePasswords(given))
		}
		if !netaddr.OnlyLoopback(parsed[0].String()) {
			remote = append(remote, parsed[0].Host)
		}
	}
	return remote, nil
}

// routeAddress returns the source address that this machine uses for the first target to which it has a route, or else
// for its default route.
func routeAddress(targets ...string) (_ string, errs error) {
	for _, target := range append(targets, "192.0.2.1:9", "[2001:db8::1]:9") { // reserved for documentation
		host, err := netaddr.Source(context.Background(), "udp", target)
		if err == nil {
			host, _, _ = strings.Cut(host, "%") // a URL cannot have the zone of a link-local address
			return host, nil
		}
		errs = errors.Join(errs, err)
	}
	return "", errs
}
