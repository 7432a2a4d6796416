package server

import (
	"context"

	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/feature/services/dnsserver"
)

// listenForDNS returns nil if the member does not serve DNS. It replaces port 0 in the settings.
func listenForDNS(s *config.Server) (*dnsserver.Server, error) {
	if s.ListenDNS == "" || s.Witness {
		return nil, nil
	}
	server, err := dnsserver.Listen(dnsserver.Options{
		Address: s.ListenDNS, Domain: s.DNSDomain, Role: s.DNSRole, UnscaledWeights: s.DNSUnscaledWeights,
		Datacenter: s.Requests.ConsulDatacenter,
	})
	if err == nil {
		s.ListenDNS = server.Addr()
	}
	return server, err
}

// serveDNS starts the DNS server, if there is one. It runs until ctx ends.
func (s *Server) serveDNS(ctx context.Context, g *errgroup.Group) {
	if dns := s.listeners.dns; dns != nil {
		s.log.Info("serving DNS", "address", dns.Addr(), "domain", s.Settings.DNSDomain)
		g.Go(func() error { return dns.Serve(ctx, s.api.DNSSource(), s.metrics) })
	}
}
