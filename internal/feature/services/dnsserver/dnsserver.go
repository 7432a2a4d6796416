// Package dnsserver answers DNS queries for services, as the authoritative server of one zone. It never recurses.
package dnsserver

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"runtime"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/system/configerr"
)

// Defaults of Options.
const (
	DefaultDomain = "kvorum.internal"
	DefaultRole   = "dns"
)

// readersMax limits the readers of the UDP socket, whose lock limits what more could do.
const readersMax = 4

// Options of a Server. Address is required.
type Options struct {
	Address string // HOST:PORT, for UDP and TCP
	Domain  string // the zone
	Role    string // with authentication, only services that this role may read are shown

	Datacenter      string // if set, names may have this label before the zone, as in Consul
	UnscaledWeights bool   // SRV records ignore services.Targets.WeightFactor
}

// Source is the services that a Server shows. *services.Module implements it.
type Source interface {
	Publish(role string)
	Public(name string) (s *services.Service, stale bool)
}

// Server is the sockets of a DNS server.
type Server struct {
	zone, role      string
	datacenter      string
	unscaledWeights bool
	udp             datagrams
	tcp             net.Listener
}

// Listen opens the sockets. The caller must call Close.
func Listen(o Options) (*Server, error) {
	domain := strings.ToLower(strings.TrimSuffix(cmp.Or(o.Domain, DefaultDomain), "."))
	for label := range strings.SplitSeq(domain, ".") {
		if !services.IsLabel(label) || len(domain) > 100 { // leaves room for the names below it
			return nil, configerr.Anywhere(fmt.Errorf("--dns-domain %q is not a valid domain name of at most 100 bytes", o.Domain))
		}
	}
	s := &Server{zone: domain + ".", role: cmp.Or(o.Role, DefaultRole), datacenter: o.Datacenter, unscaledWeights: o.UnscaledWeights}
	var err error
	// The port that the system chooses for TCP may be in use for UDP.
	for attempt := 0; attempt == 0 || (attempt < 10 && strings.HasSuffix(o.Address, ":0")); attempt++ {
		if s.tcp, err = net.Listen("tcp", o.Address); err != nil {
			break
		}
		var udp net.PacketConn
		if udp, err = net.ListenPacket("udp", s.tcp.Addr().String()); err == nil {
			s.udp = newDatagrams(udp.(*net.UDPConn))
			return s, nil
		}
		s.tcp.Close()
	}
	return nil, fmt.Errorf("--listen-dns: %w", err)
}

// Addr returns the address that the server listens on.
func (s *Server) Addr() string { return s.tcp.Addr().String() }

// Close closes the sockets.
func (s *Server) Close() {
	s.udp.Close()
	s.tcp.Close()
}

// Serve answers queries until ctx ends, and returns nil then.
func (s *Server) Serve(ctx context.Context, source Source, metrics *metric.Registry) error {
	source.Publish(s.role)
	h := newHandler(s.zone, source, metrics)
	h.datacenter, h.unscaledWeights = s.datacenter, s.unscaledWeights
	g, ctx := errgroup.WithContext(ctx)
	for range min(runtime.GOMAXPROCS(0), readersMax) {
		g.Go(func() error { return s.udp.serve(h) })
	}
	g.Go(func() error {
		(&streams{limit: connectionsMax}).serve(ctx, s.tcp, h)
		return nil
	})
	g.Go(func() error {
		<-ctx.Done()
		s.Close()
		return nil
	})
	return g.Wait()
}
