package server

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/restore"
	"github.com/kvorum/kvorum/internal/system/netaddr"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// A member that joins without --host listens on the address from which it reaches the cluster. Asking the routing table
// again at each start would be wrong: after a reboot, a private network may come up later than the default route, and
// the member would expose its ports on a public address. So the data directory records the address, and the member leaves
// it only if it stays absent and another one demonstrably works.

const (
	hostWait     = 30 * time.Second // how long a member accepts only its recorded address
	hostTimeout  = 2 * time.Minute  // how long it waits for any address, before the start fails
	hostInterval = 250 * time.Millisecond
	reachTimeout = 2 * time.Second // limits a connection to another member
)

// settleHost decides on which address a member without --host listens. It changes no file.
func (s *Server) settleHost(ctx context.Context, start *bootstrap.Start) error {
	derived, id := s.Settings.DerivedHost(), start.Identity
	unrecorded := id.Host == "" && start.HasData() && id.Started && !id.Restored // its last run had --host or an earlier version
	if derived == "" || (!unrecorded && hasAddress(derived)) {
		return nil
	}
	stored := restore.Examine([]string{start.Dir})[0] // without readable data, the other members are those of the join
	w := hostWaiter{recorded: derived, isLocal: hasAddress, log: s.log}
	advertisesHost := !s.Settings.IsSet("listen-peer-urls") && !s.Settings.IsSet("initial-advertise-peer-urls")
	if hosts := hostsOf(stored.PeerURLs); unrecorded && advertisesHost && len(hosts) > 0 &&
		net.ParseIP(hosts[0]) != nil && !netaddr.OnlyLoopback(stored.PeerURLs...) {
		w.recorded = hosts[0]
	}
	network, others := "tcp", slices.Concat(peerURLsOf(stored.Others, nil), peerURLsOf(id.OtherMembers(), s.Settings.Join))
	if s.Settings.ForceNewCluster || (start.HasData() && stored.Err == nil && len(stored.Others) == 0) {
		network = "udp" // there is no other member to reach, so a route suffices
	}
	w.sources = func() []string { return sourcesFor(ctx, network, others) }

	host, err := w.await(ctx)
	if err == nil && host != derived {
		s.log.Info("listening on another address than the one logged above", "address", host)
		*s.Settings, s.configured = *s.Settings.WithDerivedHost(host), s.configured.WithDerivedHost(host)
		s.reloaded.Store(s.configured)
	}
	return err
}

// hasAddress reports whether this machine has an IP address. That it can listen there is no proof, because machines with
// floating addresses allow any (ip_nonlocal_bind). But it must also be able to connect from that address. Nothing is sent.
func hasAddress(host string) bool {
	ip, dialer := net.ParseIP(host), net.Dialer{}
	if ip.To4() != nil { // the default source is the interface's first address; IPv6 prefers the target
		dialer.LocalAddr = &net.UDPAddr{IP: ip}
	}
	c, err := dialer.Dial("udp", net.JoinHostPort(host, "9"))
	if err != nil {
		return false
	}
	defer c.Close()
	return c.LocalAddr().(*net.UDPAddr).IP.Equal(ip) && netaddr.IsLocal(host)
}

// sourcesFor returns the addresses from which this machine reaches peer URLs, or addresses as in --join.
func sourcesFor(ctx context.Context, network string, targets []string) (sources []string) {
	for _, target := range targets {
		if u, err := url.Parse(target); err == nil && u.Host != "" {
			target = u.Host
		}
		one, cancel := context.WithTimeout(ctx, reachTimeout)
		source, err := netaddr.Source(one, network, target)
		cancel()
		if ip := net.ParseIP(source); err == nil && ip != nil && !ip.IsLoopback() {
			sources = append(sources, source)
		}
	}
	return sources
}

// A hostWaiter waits for an address that a member may listen on.
type hostWaiter struct {
	recorded string
	isLocal  func(host string) bool
	sources  func() []string // the addresses from which other members can be reached now
	log      *slog.Logger
}

func (w hostWaiter) await(ctx context.Context) (string, error) {
	if w.isLocal(w.recorded) {
		return w.recorded, nil
	}
	w.log.Warn("waiting for the recorded address of this member, which this machine does not have; if the member has "+
		"moved, set --host to start at once", "address", w.recorded, "moves-after", hostWait, "fails-after", hostTimeout)
	reason := "it reaches no other member"
	for began := time.Now(); !w.isLocal(w.recorded); {
		waited, interval := time.Since(began), hostInterval
		if waited >= hostTimeout {
			return "", fmt.Errorf("this machine has not had the member's address %s for %v, and %s: bring up that "+
				"address, or set --host to the new one", w.recorded, hostTimeout, reason)
		}
		if waited >= hostWait {
			interval = reachTimeout
			for _, source := range w.sources() {
				if netaddr.IsPublic(w.recorded) || !netaddr.IsPublic(source) {
					return source, nil
				}
				reason = "it does not move from a private address to the public " + source
			}
		}
		if !pause.For(ctx, interval) {
			return "", ctx.Err()
		}
	}
	return w.recorded, nil
}

// rememberHost stores the derived address for the next start. Call it once the cluster has recorded the address.
func (s *Server) rememberHost(ctx context.Context) {
	if host := s.Settings.DerivedHost(); ctx.Err() == nil && host != s.dir.Identity.Host {
		if err := s.dir.SaveHost(host); err != nil {
			s.log.Warn("could not store the address of this member", "error", err)
		}
	}
}
