// Package proxy serves a cluster's APIs on a machine without a member: gRPC, JSON and
// the v2 API. It forwards calls to healthy members, and combines watches and
// keep-alives. It stores nothing, so it can be started before the cluster and killed
// at any time.
//
//	X1: a proxy never answers for the cluster from memory, except with lists of services, which it marks when stale.
//	X2: a proxy follows changes of the members without new settings.
package proxy

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/monitoring/tracing"
	"github.com/kvorum/kvorum/internal/proxy/upstream"
	"github.com/kvorum/kvorum/internal/system/resolve"
)

// DefaultListen is the default address of etcd's proxies.
const DefaultListen = "127.0.0.1:23790"

// Options of a proxy. Endpoints or SRV is required.
type Options struct {
	Endpoints    []string
	SRV          SRV           // used if it has a domain
	SyncInterval time.Duration // time between updates of the member list; default 10 s, negative: none
	Upstream     TLS           // for connections to members
	Namespace    string        // prefix of all keys

	MemberKeepAliveInterval time.Duration // time between pings to an idle member; default 10 s, negative: none
	MemberKeepAliveTimeout  time.Duration // how long to wait for a member's response to a ping; default 5 s
	SendBytesMax            int           // maximum request size; default 1.5 MiB
	ReceiveBytesMax         int           // maximum response size; default 2 GiB - 1
	RequestMemory           int64         // estimated bytes that one response may need; default 60 % of the host's or container's memory
	ClientMemory            int64         // bytes for open calls, requests and unread responses; default a quarter of the memory, at most 1 GiB

	Listen  string // host:port or unix:name; default DefaultListen
	Clients TLS    // for connections of clients; default: clear text

	ConcurrentStreamsMax uint32        // maximum concurrent calls per client connection; default: no limit
	KeepAliveMinTime     time.Duration // least interval between a client's pings; default 5 s
	KeepAliveInterval    time.Duration // time between pings to an idle client; default 2 h, negative: none
	KeepAliveTimeout     time.Duration // timeout for a client's response to a ping; default 20 s, negative: none

	Origins []string // origins of other web pages that may use the proxy; "*" allows all
	Hosts   []string // accepted names in HTTP requests, as in listen.Access

	ListenDNS string // host:port for DNS queries for services; default: none
	DNSDomain string // default kvorum.internal
	DNSRole   string // with authentication, DNS shows the services that this role may read; default dns

	DNSUnscaledWeights bool   // SRV records contain the registered weights
	ConsulDatacenter   string // the only datacenter that Consul's routes accept; default: any

	// With authentication, the proxy follows the services as this user, for DNS and for its cache of lists.
	ServicesUser, ServicesPassword string

	Metrics  string // additional URL that serves metrics and health; default: none
	Profiles bool   // serve /debug/pprof/

	Logger  *slog.Logger     // default: none
	Tracing *tracing.Options // its Metrics and Logger are set by the proxy; default: no traces

	Listening func(net.Addr) // called with the address once the proxy listens; may be nil
}

// TLS holds the files and rules for connections to members, or of clients.
type TLS struct {
	CertFile, KeyFile string
	TrustedCAFile     string
	CRLFile           string   // lists revoked client certificates
	AutoDir           string   // where to create a self-signed certificate if there is no CertFile; default: none
	AutoYears         int      // validity of that certificate; default 1
	CipherSuites      []string // default: Go's
	Min, Max          uint16   // versions; default: TLS 1.2, and Go's highest
	Insecure          bool     // do not verify members
	ServerName        string   // name expected in members' certificates; default: the host of the address
}

const (
	defaultSendBytesMax = 1.5 * 1024 * 1024

	// frameOverhead is added to the limits for messages, so that a member
	// receives a request that is slightly too large and returns its own error.
	frameOverhead = 512 * 1024

	drainTimeout = 7 * time.Second        // the default request timeout of members
	traceTimeout = 200 * time.Millisecond // time allowed at shutdown for sending the last spans
)

func (o Options) withDefaults() Options {
	if o.Listen == "" {
		o.Listen = DefaultListen
	}
	if o.SendBytesMax == 0 {
		o.SendBytesMax = defaultSendBytesMax
	}
	if o.ConcurrentStreamsMax == 0 {
		o.ConcurrentStreamsMax = 1<<32 - 1
	}
	if o.KeepAliveMinTime == 0 {
		o.KeepAliveMinTime = 5 * time.Second
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o
}

// Run runs a proxy until ctx ends, and then returns nil. An unavailable cluster
// is not an error.
func Run(ctx context.Context, o Options) (err error) {
	o = o.withDefaults()
	if len(o.Endpoints) == 0 && o.SRV.Domain == "" {
		return errors.New("--endpoints or --discovery-srv is required")
	}
	up, err := openUpstream(o, resolve.NewDialer(ctx))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, up.Close()) }()
	registry := new(metric.Registry)
	l, err := openListeners(ctx, o, registry)
	if err != nil {
		return err
	}
	defer l.close()
	return serve(ctx, o, up, l, registry)
}

func openUpstream(o Options, dialer *resolve.Dialer) (*upstream.Upstream, error) {
	config, err := upstreamTLS(o)
	if err != nil {
		return nil, err
	}
	options := upstream.Options{
		Endpoints: o.Endpoints, SyncInterval: o.SyncInterval,
		KeepaliveInterval: o.MemberKeepAliveInterval, KeepaliveTimeout: o.MemberKeepAliveTimeout,
		SendBytesMax: o.SendBytesMax + frameOverhead, ReceiveBytesMax: o.ReceiveBytesMax,
		TLS: config, Dialer: dialer, Logger: o.Logger,
	}
	if o.SRV.Domain != "" {
		options.Endpoints, options.Lookup = nil, o.SRV.Lookup
	}
	return upstream.New(options)
}
