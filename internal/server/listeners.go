package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/feature/services/dnsserver"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/server/api"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/consensus/peer"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/transport/listen"
	"github.com/kvorum/kvorum/internal/transport/socket"
)

// listeners accept the connections of a member, at the sockets of its ports.
type listeners struct {
	clients *listen.Splitter
	peers   *listen.Splitter
	http    net.Listener      // nil unless HTTP has a port of its own
	metrics net.Listener      // nil unless metrics have a port of their own
	dns     *dnsserver.Server // nil unless the member serves DNS

	issuer          *issuer             // nil: the settings name all certificates
	credentials     *listen.Credentials // TLS credentials of the client port; nil: clear text
	peerCredentials *listen.Credentials // TLS credentials of the peer port; nil: clear text

	foreignCallers *foreignCallers // hosts that call the peer port but trust another CA

	revoked atomic.Pointer[certificate.Revoked] // revoked client certificates; nil until the member is open
	started atomic.Bool                         // the services exist

	limit *listen.Limit // connection limit shared by all ports
	web   *listen.HTTP  // access rules and limits of HTTP on all ports

	dial           DialFunc // connects to other members
	peerPortChosen bool     // the peer port was configured as 0 and chosen by the system
}

// openListeners replaces port 0 in the settings by the port that the system has
// chosen.
func openListeners(ctx context.Context, s *config.Server, id bootstrap.Identity, p *ports, metrics *metric.Registry, log *slog.Logger) (_ *listeners, err error) {
	foreignCallers := newForeignCallers(s, log)
	ca, err := openIssuer(ctx, s, id, p, log)
	if err != nil {
		return nil, err
	}
	if err := p.enter(ctx, opening, *s, handlers{}); err != nil {
		return nil, err
	}
	limit := connectionLimit(s, metrics, log)
	l := &listeners{issuer: ca, dial: p.dial, limit: limit, foreignCallers: foreignCallers}
	if l.credentials, err = clientCredentials(s, l, log); err != nil {
		return nil, err
	}
	options := listen.Options{
		Sockets:      &p.clients,
		Limit:        limit,
		Reserve:      reserved(limit),
		Credentials:  l.credentials,
		ReusePort:    s.ReusePort,
		ReuseAddress: s.ReuseAddress,
		Metrics:      metrics,
		Rejected:     rejectionLog(log, "rejected connection on client endpoint"),
	}
	l.web = listen.NewHTTP(listen.Access{Origins: s.CORS, Hosts: s.HostWhitelist, Own: api.OwnPaths}, metrics)
	for _, u := range slices.Concat(s.AdvertiseClientURLs, s.InitialAdvertisePeerURLs) {
		l.web.Access.Names = append(l.web.Access.Names, u.Hostname())
	}
	defer func() {
		if err != nil {
			l.close()
		}
	}()
	if s.Witness {
		l.clients = listen.Split(listen.Nowhere(), listen.HTTP2)
	} else {
		clients, err := listen.Listen(ctx, s.ListenClientURLs, options)
		if err != nil {
			return nil, nameFlag(err, "--listen-client-urls")
		}
		s.ListenClientURLs = clients.URLs()
		l.clients = listen.Split(clients, listen.HTTP2)
	}
	if l.peers, err = listenForPeers(ctx, s, l, &p.peers, log); err != nil {
		return nil, err
	}
	options.KeepAll = true // the HTTP servers close idle connections
	if len(s.ListenClientHTTPURLs) > 0 {
		options.Sockets = &p.http
		http, err := listen.Listen(ctx, s.ListenClientHTTPURLs, options)
		if err != nil {
			return nil, err
		}
		s.ListenClientHTTPURLs = http.URLs()
		l.http = http
	}
	if len(s.ListenMetricsURLs) > 0 {
		options.Reserve /= 2 // may use half of the peers' reserve, so that probes succeed while clients are at their limit
		options.Sockets = &p.metrics
		monitoring, err := listen.Listen(ctx, s.ListenMetricsURLs, options)
		if err != nil {
			return nil, err
		}
		s.ListenMetricsURLs = monitoring.URLs()
		l.metrics = monitoring
	}
	if l.dns, err = listenForDNS(s); err != nil {
		return nil, err
	}
	l.peerPortChosen = advertisePorts(s)
	return l, nil
}

func (l *listeners) close() {
	if l.dns != nil {
		l.dns.Close()
	}
	for _, one := range []*listen.Splitter{l.clients, l.peers} {
		if one != nil {
			one.Close()
		}
	}
	for _, one := range []net.Listener{l.http, l.metrics} {
		if one != nil {
			one.Close()
		}
	}
}

// nameFlag adds to the error about an address in use which flag chooses another one.
func nameFlag(err error, flag string) error {
	if flag == "--listen-client-urls" {
		flag += " and --advertise-client-urls" // the first requires the second
	}
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("%w: stop the other process, or choose another address with %s", err, flag)
	}
	return err
}

// listenForPeers opens the peer port and loads its credentials.
func listenForPeers(ctx context.Context, s *config.Server, l *listeners, sockets *socket.Pool, log *slog.Logger) (*listen.Splitter, error) {
	var err error
	if l.peerCredentials, err = peerCredentials(s, l.issuer, log); err != nil {
		return nil, err
	}
	peers, err := listen.Listen(ctx, s.ListenPeerURLs, listen.Options{
		Sockets:      sockets,
		Limit:        l.limit,
		Credentials:  l.peerCredentials,
		ReusePort:    s.ReusePort,
		ReuseAddress: s.ReuseAddress,
		Rejected:     l.foreignCallers.observing(rejectionLog(log, "rejected connection on peer endpoint")),
	})
	if err != nil {
		return nil, nameFlag(err, "--listen-peer-urls")
	}
	s.ListenPeerURLs = peers.URLs()
	return listen.Split(peers, string([]byte{peer.FirstByte})), nil
}

// advertisePorts replaces port 0 in the advertised URLs with the listener's actual port. It reports whether that
// changed a peer URL.
func advertisePorts(s *config.Server) (peerPortChosen bool) {
	s.AdvertiseClientURLs = withPorts(s.AdvertiseClientURLs, s.ListenClientURLs)
	given := s.InitialAdvertisePeerURLs.Strings()
	s.InitialAdvertisePeerURLs = withPorts(s.InitialAdvertisePeerURLs, s.ListenPeerURLs)
	s.InitialCluster = slices.Clone(s.InitialCluster)
	for i, seed := range s.InitialCluster {
		if seed.Name == s.Name && slices.Equal(seed.PeerURLs, given) {
			s.InitialCluster[i].PeerURLs = s.InitialAdvertisePeerURLs.Strings()
		}
	}
	return !slices.Equal(s.InitialAdvertisePeerURLs.Strings(), given)
}

// withPorts replaces port 0 in urls by the port of the listener with the same host,
// or else of the first.
func withPorts(urls, listening config.URLs) config.URLs {
	urls = slices.Clone(urls)
	for i, u := range urls {
		if u.Port() == "0" {
			same := slices.IndexFunc(listening, func(l url.URL) bool { return l.Scheme == u.Scheme && l.Hostname() == u.Hostname() })
			urls[i].Host = net.JoinHostPort(u.Hostname(), listening[max(same, 0)].Port())
		}
	}
	slices.SortFunc(urls, func(a, b url.URL) int { return strings.Compare(a.String(), b.String()) })
	return urls
}

// clientCredentials returns the credentials of the client port, or nil if it uses
// clear text only.
func clientCredentials(s *config.Server, l *listeners, log *slog.Logger) (*listen.Credentials, error) {
	rules, any := tlsRules(s, s.ClientTLS, "client", s.ListenClientURLs, l.issuer, log)
	if !any {
		return nil, nil
	}
	rules.Check = l.checkClient
	rules.PreferHTTP1 = func() bool { return !l.started.Load() } // HTTP/2 connections wait for the start, and probes must not
	return rules.Load()
}

// peerCredentials returns the credentials of the peer port, or nil if it uses
// clear text only.
func peerCredentials(s *config.Server, a *issuer, log *slog.Logger) (*listen.Credentials, error) {
	rules, any := tlsRules(s, s.PeerTLS, "peer", s.ListenPeerURLs, a, log)
	if !any {
		return nil, nil
	}
	rules.Members = true
	rules.CheckAddress = !s.PeerTLS.SkipClientSAN && !s.PeerTLS.Cluster
	switch {
	case s.PeerTLS.Cluster:
		rules.ServerName = certificate.MemberName
		rules.ClientCertAuth = false // a joining member has no certificate yet; the handlers check certificates instead
	case s.PeerTLS.TrustedCAFile == "":
		// The system's CAs certify any domain. Members must at least be in the domain that DNS discovery names.
		rules.ServerName = s.Discovery.SRV
	}
	return rules.Load()
}

// tlsRules returns the TLS settings of one port, if it has any.
func tlsRules(s *config.Server, t config.TLS, port string, listening config.URLs, a *issuer, log *slog.Logger) (rules listen.TLS, any bool) {
	if !hasCertificate(t) {
		return rules, false
	}
	rules = listen.TLS{
		CertFile: t.CertFile, KeyFile: t.KeyFile,
		ClientCertFile: t.ClientCertFile, ClientKeyFile: t.ClientKeyFile,
		TrustedCAFile: t.TrustedCAFile, CRLFile: t.CRLFile, ClientCertAuth: t.ClientCertAuth,
		AllowedCNs: t.AllowedCNs, AllowedHostnames: t.AllowedHostnames,
		MinVersion: uint16(s.TLSMin), MaxVersion: uint16(s.TLSMax), CipherSuites: s.CipherSuites,
		Report: func(err error) { log.Warn("TLS files of the "+port+" port", "error", err) },
		Closed: rejectionLog(log, "closed connection on "+port+" endpoint"),
	}
	if t.Cluster {
		a.issue(&rules)
	}
	if t.Auto && t.CertFile == "" {
		rules.AutoDir = selfSignedDir(s, port)
		rules.AutoValidity = s.SelfSignedValidity
		for _, u := range listening {
			rules.AutoHosts = append(rules.AutoHosts, u.Hostname())
		}
	}
	return rules, true
}

func hasCertificate(t config.TLS) bool { return t.CertFile != "" || t.Auto || t.Cluster }

func selfSignedDir(s *config.Server, port string) string {
	return filepath.Join(s.DataDir, "auto-tls", port)
}
