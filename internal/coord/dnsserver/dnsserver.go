// Package dnsserver answers DNS queries for services, as the authoritative server of one zone. It never recurses.
package dnsserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"strings"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/netutil"
	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/coord/services"
	"github.com/kvorum/kvorum/metric"
)

// Defaults of Options.
const (
	DefaultDomain = "kvorum.internal"
	DefaultRole   = "dns"
)

const (
	connectionsMax = 100 // by TCP; further ones wait
	readersMax     = 4   // of the UDP socket, whose lock limits what more could do
	idleTimeout    = 5 * time.Second
)

// Options of a Server. Address is required.
type Options struct {
	Address string // HOST:PORT, for UDP and TCP
	Domain  string // the zone
	Role    string // with authentication, only services that this role may read are shown
}

// Source is the services that a Server shows. *services.Module implements it.
type Source interface {
	Publish(role string)
	Public(name string) (s *services.Service, stale bool)
}

// Server is the sockets of a DNS server.
type Server struct {
	zone, role string
	udp        datagrams
	tcp        net.Listener
}

// Listen opens the sockets. The caller must call Close.
func Listen(o Options) (*Server, error) {
	domain := strings.ToLower(strings.TrimSuffix(cmp.Or(o.Domain, DefaultDomain), "."))
	for label := range strings.SplitSeq(domain, ".") {
		if !services.IsLabel(label) || len(domain) > 100 { // leaves room for the names below it
			return nil, fmt.Errorf("--dns-domain %q is not a valid domain name of at most 100 bytes", o.Domain)
		}
	}
	s := &Server{zone: domain + ".", role: cmp.Or(o.Role, DefaultRole)}
	var err error
	// The port that the system chooses for TCP may be in use for UDP.
	for attempt := 0; attempt == 0 || attempt < 10 && strings.HasSuffix(o.Address, ":0"); attempt++ {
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
	g, ctx := errgroup.WithContext(ctx)
	for range min(runtime.GOMAXPROCS(0), readersMax) {
		g.Go(func() error { return s.udp.serve(h) })
	}
	// Shutdown fails for a server that has not started yet.
	started, ended := make(chan struct{}), make(chan struct{})
	server := &dns.Server{
		Listener:          netutil.LimitListener(writeLimited{s.tcp}, connectionsMax),
		IdleTimeout:       func() time.Duration { return idleTimeout },
		Handler:           h,
		NotifyStartedFunc: func() { close(started) },
	}
	g.Go(func() error {
		defer close(ended)
		if err := server.ActivateAndServe(); err != nil && !errors.Is(err, net.ErrClosed) {
			return fmt.Errorf("serve DNS: %w", err)
		}
		return nil
	})
	g.Go(func() error {
		<-ctx.Done()
		s.udp.Close()
		select {
		case <-started:
			_ = server.Shutdown() // ActivateAndServe returns any error
		case <-ended:
		}
		return nil
	})
	return g.Wait()
}

// writeLimited gives each write to a connection a deadline. The library sets none, so a client that does not read
// would keep its connection, and block the shutdown.
type writeLimited struct{ net.Listener }

func (l writeLimited) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return limitedConn{c}, nil
}

type limitedConn struct{ net.Conn }

func (c limitedConn) Write(p []byte) (n int, err error) {
	if err = c.SetWriteDeadline(time.Now().Add(time.Second)); err == nil {
		n, err = c.Conn.Write(p)
	}
	if err != nil {
		c.Close() // the rest of the stream would be out of step
	}
	return n, err
}
