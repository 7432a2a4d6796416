package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"path/filepath"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/feature/services/dnsserver"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/transport/listen"
)

// upstreamTLS returns the source of TLS configurations for connections to members, or nil if TLS is not
// configured.
func upstreamTLS(o Options) (func() *tls.Config, error) {
	rules := listen.TLS{
		CertFile: o.Upstream.CertFile, KeyFile: o.Upstream.KeyFile,
		TrustedCAFile: o.Upstream.TrustedCAFile, ServerName: o.Upstream.ServerName,
		Report: func(err error) { o.Logger.Warn("TLS files for members", "error", err) },
	}
	secured := o.Upstream.CertFile != "" || o.Upstream.TrustedCAFile != "" || o.Upstream.Insecure
	for _, endpoint := range o.Endpoints {
		secured = secured || strings.HasPrefix(strings.TrimSpace(endpoint), "https:") || strings.HasPrefix(strings.TrimSpace(endpoint), "unixs:")
	}
	if !secured && (o.SRV.Domain == "" || o.SRV.Insecure) {
		return nil, nil
	}
	credentials, err := rules.Load()
	if err != nil {
		return nil, err
	}
	// A member that derives the user from the common name would treat all
	// clients as that user.
	if shown := credentials.Client().GetClientCertificate; shown != nil {
		cert, err := shown(nil)
		if err == nil && cert.Leaf != nil && cert.Leaf.Subject.CommonName != "" {
			return nil, fmt.Errorf("cert has non empty Common Name (%s)", cert.Leaf.Subject.CommonName)
		}
	}
	return func() *tls.Config {
		config := credentials.Client()
		config.InsecureSkipVerify = o.Upstream.Insecure
		return config
	}, nil
}

// listeners are the sockets of a proxy.
type listeners struct {
	clients *listen.Splitter
	address net.Addr
	metrics *listen.Listener  // nil unless Options.Metrics is set
	dns     *dnsserver.Server // nil unless Options.ListenDNS is set

	credentials *listen.Credentials // nil: clear text
	revocations *revocations
}

func (l *listeners) close() {
	if l.clients != nil {
		l.clients.Close()
	}
	if l.metrics != nil {
		l.metrics.Close()
	}
	if l.dns != nil {
		l.dns.Close()
	}
}

func openListeners(ctx context.Context, o Options, registry *metric.Registry) (_ *listeners, err error) {
	revoked := new(revocations)
	address, credentials, err := clientListener(o, revoked)
	if err != nil {
		return nil, err
	}
	options := listen.Options{
		Credentials: credentials,
		Metrics:     registry, // the pacer reads the number of connections
		Rejected: func(remote net.Addr, err error) {
			o.Logger.Warn("rejected connection on client endpoint", "remote-addr", fmt.Sprint(remote), "error", err)
		},
	}
	l := &listeners{credentials: credentials, revocations: revoked}
	defer func() {
		if err != nil {
			l.close()
		}
	}()
	const otherFiles = 150 // mostly connections to members
	options.Limit = &listen.Limit{Max: max(host.FileLimit()-otherFiles, otherFiles)}
	clients, err := listen.Listen(ctx, []url.URL{*address}, options)
	if err != nil {
		return nil, err
	}
	l.address = clients.Addr()
	l.clients = listen.Split(clients, listen.HTTP2)
	if o.Metrics != "" {
		u, err := url.Parse(o.Metrics)
		if err != nil {
			return nil, fmt.Errorf("--metrics-addr: %w", err)
		}
		options.KeepAll = true
		options.Metrics = nil
		if l.metrics, err = listen.Listen(ctx, []url.URL{*u}, options); err != nil {
			return nil, fmt.Errorf("--metrics-addr: %w", err)
		}
	}
	if o.ListenDNS != "" {
		l.dns, err = dnsserver.Listen(dnsserver.Options{
			Address: o.ListenDNS, Domain: o.DNSDomain, Role: o.DNSRole, UnscaledWeights: o.DNSUnscaledWeights,
			Datacenter: o.ConsulDatacenter,
		})
		if err != nil {
			return nil, err
		}
	}
	return l, nil
}

// clientListener returns the address for clients and its certificates.
func clientListener(o Options, revoked *revocations) (*url.URL, *listen.Credentials, error) {
	t := o.Clients
	name, unix := strings.CutPrefix(o.Listen, "unix:")
	address := &url.URL{Scheme: "http", Host: name}
	if unix {
		address = &url.URL{Scheme: "unix", Path: strings.TrimPrefix(name, "//")}
	}
	if t.CertFile == "" && t.AutoDir == "" {
		if t.TrustedCAFile != "" || t.CRLFile != "" {
			return nil, nil, errors.New("client certificates require TLS: set --cert-file and --key-file")
		}
		return address, nil, nil
	}
	address.Scheme = map[bool]string{false: "https", true: "unixs"}[unix]
	rules := listen.TLS{
		CertFile: t.CertFile, KeyFile: t.KeyFile, TrustedCAFile: t.TrustedCAFile, CRLFile: t.CRLFile,
		CipherSuites: t.CipherSuites, MinVersion: t.Min, MaxVersion: t.Max,
		Report: func(err error) { o.Logger.Warn("TLS files for clients", "error", err) },
		Check:  revoked.check,
		Closed: func(remote net.Addr, err error) {
			o.Logger.Warn("closed connection on client endpoint", "remote-addr", fmt.Sprint(remote), "error", err)
		},
	}
	if t.CertFile == "" {
		rules.AutoDir = filepath.Join(t.AutoDir, "auto-tls", "proxy")
		rules.AutoHosts = []string{address.Hostname()}
		rules.AutoValidity = time.Duration(max(1, t.AutoYears)) * 365 * 24 * time.Hour
	}
	credentials, err := rules.Load()
	return address, credentials, err
}
