package server

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"

	"github.com/kvorum/kvorum/config"
	"github.com/kvorum/kvorum/listen"
	"github.com/kvorum/kvorum/metric"
)

// temporaryConnectionsMax limits the connections to the temporary ports.
const temporaryConnectionsMax = 256

// temporaryPorts respond before the member can open its listeners: while it converts etcd's data, or waits for the
// certificates of the cluster. They use the member's TLS settings.
type temporaryPorts struct {
	settings  *config.Server
	log       *slog.Logger
	listeners *listeners
	servers   []*httpServer
}

func newTemporaryPorts(s config.Server, dial DialFunc, log *slog.Logger) *temporaryPorts {
	unexported := new(metric.Registry) // The member registers the same metrics later.
	return &temporaryPorts{settings: &s, log: log, listeners: &listeners{
		dial: dial, foreignCallers: newForeignCallers(&s, log), limit: &listen.Limit{Max: temporaryConnectionsMax},
		web: listen.NewHTTP(listen.Access{Origins: s.CORS, Hosts: s.HostWhitelist}, unexported),
	}}
}

func (p *temporaryPorts) close() {
	for _, h := range p.servers {
		h.stop()
	}
	p.listeners.close()
}

func (p *temporaryPorts) serve(h http.Handler, l net.Listener) {
	p.servers = append(p.servers, serveHTTP(p.listeners.web.Server(h), p.listeners.web.Listener(l)))
}

func (p *temporaryPorts) servePeers(ctx context.Context, h http.Handler) (err error) {
	if p.settings.PeerTLS.Cluster {
		return errSwapNeedsPeerFlags
	}
	l := p.listeners
	if l.peers, err = listenForPeers(ctx, p.settings, l, l.limit, p.log); err != nil {
		return err
	}
	l.peers.Matching().Close() // Reject the peer protocol: converted members must wait until this member joins.
	p.serve(h, l.peers.Others())
	return nil
}

func (p *temporaryPorts) serveProbes(ctx context.Context, urls config.URLs, h http.Handler) error {
	l, err := p.listen(ctx, urls)
	if l != nil {
		p.listeners.metrics = l
		p.serve(h, l)
	}
	return err
}

// serveStarting responds to all HTTP requests as a startingPort does to probes. Other requests do not wait, because
// these ports close before the start completes.
func (p *temporaryPorts) serveStarting(ctx context.Context, reason string) error {
	s := p.settings
	h := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { respondStarting(w, r, reason) })
	err := p.serveProbes(ctx, slices.Concat(s.ListenMetricsURLs, s.ListenClientHTTPURLs), h)
	if err != nil || s.Witness || len(s.ListenClientHTTPURLs) > 0 {
		return err
	}
	l, err := p.listen(ctx, s.ListenClientURLs)
	if l != nil {
		p.listeners.clients = listen.Split(l, listen.HTTP2)
		p.listeners.clients.Matching().Close() // Reject HTTP/2, so that gRPC clients send their calls to other members.
		p.serve(h, p.listeners.clients.Others())
	}
	return err
}

// listen opens a listener for urls. It skips URLs that need a certificate from the cluster's CA, because the member
// does not have one yet. It returns nil if no URL remains.
func (p *temporaryPorts) listen(ctx context.Context, urls config.URLs) (_ *listen.Listener, err error) {
	s := p.settings
	options := listen.Options{Limit: p.listeners.limit, KeepAll: true, ReusePort: s.ReusePort, ReuseAddress: s.ReuseAddress}
	if s.ClientTLS.Cluster {
		urls = slices.DeleteFunc(slices.Clone(urls), func(u url.URL) bool { return !isClear(u) })
	} else if options.Credentials, err = clientCredentials(s, p.listeners, p.log); err != nil {
		return nil, err
	}
	if len(urls) == 0 {
		return nil, nil
	}
	return listen.Listen(ctx, urls, options)
}
