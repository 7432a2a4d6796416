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

// swapConnectionsMax limits the connections to the ports that respond while etcd's data is converted.
const swapConnectionsMax = 256

// swapPorts are the ports that respond during a conversion. They have the same TLS settings as those of the member.
type swapPorts struct {
	settings  *config.Server
	log       *slog.Logger
	listeners *listeners
	servers   []*httpServer
}

func newSwapPorts(s config.Server, dial DialFunc, log *slog.Logger) *swapPorts {
	unexported := new(metric.Registry) // The member registers the same metrics later.
	return &swapPorts{settings: &s, log: log, listeners: &listeners{
		dial: dial, foreignCallers: newForeignCallers(&s, log), limit: &listen.Limit{Max: swapConnectionsMax},
		web: listen.NewHTTP(listen.Access{Origins: s.CORS, Hosts: s.HostWhitelist}, unexported),
	}}
}

func (p *swapPorts) close() {
	for _, h := range p.servers {
		h.stop()
	}
	p.listeners.close()
}

func (p *swapPorts) serve(h http.Handler, l net.Listener) {
	p.servers = append(p.servers, serveHTTP(p.listeners.web.Server(h), p.listeners.web.Listener(l)))
}

func (p *swapPorts) servePeers(ctx context.Context, h http.Handler) (err error) {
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

func (p *swapPorts) serveProbes(ctx context.Context, urls config.URLs, h http.Handler) (err error) {
	s := p.settings
	options := listen.Options{Limit: p.listeners.limit, KeepAll: true, ReusePort: s.ReusePort, ReuseAddress: s.ReuseAddress}
	if s.ClientTLS.Cluster { // The CA is created after the conversion.
		urls = slices.DeleteFunc(slices.Clone(urls), func(u url.URL) bool { return !isClear(u) })
	} else if options.Credentials, err = clientCredentials(s, p.listeners, p.log); err != nil {
		return err
	}
	if len(urls) == 0 {
		return nil
	}
	l, err := listen.Listen(ctx, urls, options)
	if err == nil {
		p.listeners.metrics = l
		p.serve(h, l)
	}
	return err
}
