package server

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/transport/listen"
	"github.com/kvorum/kvorum/internal/transport/socket"
)

// A start may take hours: it may wait for other members to be swapped, or for the certificates of a cluster. Probes and
// other members need responses meanwhile, but the member's listeners cannot serve them, since they depend on the
// identity and the certificates that the start is waiting for.
//
// If each phase opened its own sockets, every change of phase would drop the waiting clients, and another process could
// take a port after the start has changed files. So ports opens each socket once, and lends it to the handlers of the
// current phase. A connection that arrives between two phases waits for the next. One that arrives at a socket without a
// handler is closed, so that its client tries another member.

// phase is the part of a start that determines the handlers of the ports. ports.serve lists them.
type phase int

const (
	converting phase = iota // reading etcd's data
	swapping                // taking over from etcd together with other members; package etcdimport has the steps
	enrolling               // waiting for the certificates of the cluster
	opening                 // The listeners have the sockets for good. startingPort responds until the member runs.
)

// handlers are those of the phases before opening.
type handlers struct{ probes, peers http.Handler }

// earlyConnectionsMax limits the connections before opening.
const earlyConnectionsMax = 256

// ports owns the sockets of a server. Only the goroutine that starts the server may call its methods.
type ports struct {
	dial DialFunc
	log  *slog.Logger

	clients, peers, http, metrics socket.Pool

	// Of the current phase, until opening.
	early *listeners
	stops []func()
}

// portSettings are the settings of one kind of port, with its sockets.
type portSettings struct {
	flag    string
	urls    config.URLs
	tls     config.TLS
	sockets *socket.Pool
}

func (p *ports) of(s *config.Server) (clients, peers, http, metrics portSettings) {
	clients = portSettings{"--listen-client-urls", s.ListenClientURLs, s.ClientTLS, &p.clients}
	if s.Witness {
		clients.urls = nil
	}
	return clients, portSettings{"--listen-peer-urls", s.ListenPeerURLs, s.PeerTLS, &p.peers},
		portSettings{"--listen-client-http-urls", s.ListenClientHTTPURLs, s.ClientTLS, &p.http},
		portSettings{"--listen-metrics-urls", s.ListenMetricsURLs, s.ClientTLS, &p.metrics}
}

// reserve opens the TCP sockets. Unix sockets are opened when they are first needed, because the start may create their
// directory. The DNS port is only tested, because it could not reject queries.
func (p *ports) reserve(ctx context.Context, s *config.Server) error {
	clients, peers, http, metrics := p.of(s)
	for _, port := range []portSettings{clients, peers, http, metrics} {
		for _, a := range port.addresses() {
			if a.network != "tcp" {
				continue
			}
			if err := a.bind(ctx, *s, port.sockets); err != nil {
				return nameFlag(err, a.flag)
			}
		}
	}
	if dns := dnsAddresses(s); dns != nil {
		return dns[0].bind(ctx, *s, nil)
	}
	return nil
}

func socketOptions(s *config.Server, sockets *socket.Pool) listen.Options {
	return listen.Options{Sockets: sockets, ReusePort: s.ReusePort, ReuseAddress: s.ReuseAddress}
}

// enter ends the current phase, and begins the next one with the TLS settings of s.
func (p *ports) enter(ctx context.Context, next phase, s config.Server, h handlers) error {
	p.leave()
	if next == opening {
		for _, sockets := range p.pools() {
			sockets.Finish()
		}
		return nil
	}
	unexported := new(metric.Registry) // The member registers the same metrics later.
	p.early = &listeners{
		dial: p.dial, foreignCallers: newForeignCallers(&s, p.log), limit: &listen.Limit{Max: earlyConnectionsMax},
		web: listen.NewHTTP(listen.Access{Origins: s.CORS, Hosts: s.HostWhitelist}, unexported),
	}
	if err := p.serve(ctx, next, &s, h); err != nil {
		p.leave()
		return err
	}
	for _, sockets := range p.pools() {
		if next != swapping || sockets != &p.clients { // The swap forwards clients, or lets them wait.
			p.stops = append(p.stops, sockets.RejectUnused())
		}
	}
	return nil
}

// serve starts the handlers of a phase.
func (p *ports) serve(ctx context.Context, current phase, s *config.Server, h handlers) error {
	clients, _, http, metrics := p.of(s)
	probes := func(port portSettings) error {
		return p.serveProbes(ctx, s, port, h.probes, current == enrolling && port.sockets == &p.clients)
	}
	switch {
	case current == swapping:
		return cmp.Or(p.servePeers(ctx, s, h.peers), probes(metrics))
	case current == converting && len(metrics.urls) > 0:
		return probes(metrics)
	case current == enrolling && len(http.urls) > 0:
		return cmp.Or(probes(metrics), probes(http))
	}
	return cmp.Or(probes(metrics), probes(clients), probes(http))
}

// leave stops the handlers of the current phase, if that precedes opening.
func (p *ports) leave() {
	for _, stop := range slices.Backward(p.stops) {
		stop()
	}
	p.early, p.stops = nil, nil
}

func (p *ports) close() {
	p.leave()
	for _, sockets := range p.pools() {
		sockets.Close()
	}
}

func (p *ports) pools() []*socket.Pool {
	return []*socket.Pool{&p.clients, &p.peers, &p.http, &p.metrics}
}

func (p *ports) servePeers(ctx context.Context, s *config.Server, h http.Handler) error {
	if s.PeerTLS.Cluster {
		return errSwapNeedsPeerFlags
	}
	peers, err := listenForPeers(ctx, s, p.early, &p.peers, p.log)
	if err != nil {
		return err
	}
	p.serveOthers(peers, h) // Converted members must wait with the peer protocol until this member joins.
	return nil
}

// serveProbes serves a port. It skips URLs that need a certificate from the cluster's CA, because the member does not
// have one yet. With onlyHTTP1, gRPC clients are rejected, and send their calls to other members.
func (p *ports) serveProbes(ctx context.Context, s *config.Server, port portSettings, h http.Handler, onlyHTTP1 bool) (err error) {
	urls, options := port.urls, socketOptions(s, port.sockets)
	options.Limit, options.KeepAll = p.early.limit, true
	if s.ClientTLS.Cluster {
		urls = slices.DeleteFunc(slices.Clone(urls), func(u url.URL) bool { return !isClear(u) })
	} else if options.Credentials, err = clientCredentials(s, p.early, p.log); err != nil {
		return err
	}
	if len(urls) == 0 {
		return nil
	}
	l, err := listen.Listen(ctx, urls, options)
	switch {
	case err != nil:
		return err
	case onlyHTTP1:
		p.serveOthers(listen.Split(l, listen.HTTP2), h)
	default:
		p.serveHTTP(l, h)
	}
	return nil
}

// serveOthers rejects the connections that a splitter matches, and serves the others.
func (p *ports) serveOthers(split *listen.Splitter, h http.Handler) {
	split.Matching().Close()
	p.stops = append(p.stops, func() { split.Close() })
	p.serveHTTP(split.Others(), h)
}

func (p *ports) serveHTTP(l net.Listener, h http.Handler) {
	web := p.early.web
	p.stops = append(p.stops, func() { l.Close() }, serveHTTP(web.Server(h), web.Listener(l)).stop)
}
