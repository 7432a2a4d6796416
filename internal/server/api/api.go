// Package api serves requests: etcd's v3 API by gRPC, the same by HTTP and JSON, the v2
// API, and the HTTP paths for operators. It knows neither raft nor the storage, but
// calls a Backend.
//
//	Register   registers the gRPC services
//	HTTP       serves everything else on the client ports
//	Monitoring serves the separate port for metrics and probes
//	Members    serves other members
package api

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"io/fs"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/frontend/gateway"
	"github.com/kvorum/kvorum/internal/frontend/modules"
	"github.com/kvorum/kvorum/internal/frontend/router"
	"github.com/kvorum/kvorum/internal/monitoring/audit"
	"github.com/kvorum/kvorum/internal/monitoring/export"
	"github.com/kvorum/kvorum/internal/monitoring/latency"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/monitoring/tracing"
	"github.com/kvorum/kvorum/internal/server/api/console"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/api/httpapi"
	"github.com/kvorum/kvorum/internal/server/api/login"
	"github.com/kvorum/kvorum/internal/server/api/ops"
	"github.com/kvorum/kvorum/internal/server/api/v2"
	"github.com/kvorum/kvorum/internal/server/api/v3"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/buildinfo"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/system/simhook"
	"github.com/kvorum/kvorum/internal/transport/rpc"
	"github.com/kvorum/kvorum/internal/transport/web"
)

// The versions that clients see.
const (
	ServerVersion  = buildinfo.ServerVersion
	ClusterVersion = buildinfo.ClusterVersion
)

// OwnPaths are the path prefixes reserved for the console's pages and for programs.
var OwnPaths = append([]string{console.Path}, modules.Paths...)

type (
	// Backend is the member behind the API. Its methods are called concurrently.
	Backend interface {
		v3.Backend
		v2.Backend
		httpapi.Backend
	}

	// Members serves requests of other members.
	Members = v3.Members

	// Follower controls how a cluster follows another one.
	Follower = v3.Follower

	// JWT signs and reads tokens with keys of the operator.
	JWT = login.JWT

	// JWTOptions are the keys of a JWT.
	JWTOptions = login.JWTOptions

	// Backups are the automatic backups of a cluster.
	Backups = httpapi.Backups

	// Backup is one automatic backup.
	Backup = httpapi.Backup

	// LastBackup is the result of the last backup.
	LastBackup = httpapi.LastBackup

	// Setting is the value of a setting of this member.
	Setting = apiclient.Setting

	// Feature is a feature gate and its state.
	Feature = ops.Feature
)

// Options configures an API. The zero value is valid.
type Options struct {
	// Requests are the operator's settings. If all are zero, the defaults of package config apply.
	Requests config.Requests

	RequestTimeout  time.Duration // time limit of a proposal; default 7 s
	LeaderTimeout   time.Duration // streams of clients that require a leader end after this time without one; default 3 s
	LeaseSecondsMin int64         // the shortest TTL; default 2
	PeersUseTLS     bool          // refuse peer URLs without TLS
	LocalPeersClear bool          // exempt loopback URLs from PeersUseTLS

	// The console and the HTTP API that it uses.
	NoConsole         bool              // serve neither
	ReadOnlyConsole   bool              // refuse changes by the console
	ConsoleFiles      fs.FS             // default: only the API is served
	ClusterName       string            // default: unknown
	Founders          map[uint64]string // names of the members in --initial-cluster, by ID; default: unknown
	CertificateExpiry func() time.Time  // when this member's certificate expires; default: there is no TLS
	Backups           Backups           // default: there are none

	// ClientCertificates returns the certificates of the connected clients, sorted by expiry. Default: there are none.
	ClientCertificates func(maxAge time.Duration) []certificate.InUse

	// CheckRevoked returns an error if a verified client certificate has been revoked. Default: none is.
	CheckRevoked func(chains [][]*x509.Certificate) error

	// Sources of the facts that a member reports to other members and to operators. By default they
	// report nothing.
	Connections func() int64 // number of client connections
	Machine     func() host.Facts
	Settings    func() []Setting         // settings in effect
	RecentLog   func() []json.RawMessage // the most recent log lines

	Follow   string   // URLs of the cluster that this one is going to follow if it is empty; default none
	Follower Follower // default: the Follow service is not registered

	JWT              *JWT // signs and reads tokens; default: a key of the cluster does
	CertificateUsers bool // the common name of a verified client certificate is a user

	Audit         *audit.Log        // default none
	Features      []Feature         // shown among the metrics
	Metrics       *metric.Registry  // default: one that holds only the API's
	Latency       *latency.Recorder // records the stages of the member's writes; default none
	Tracer        *tracing.Tracer   // default none
	CallDurations bool              // measure the duration of calls by method
	Logger        *slog.Logger      // default none
}

const (
	// A server derives these options from its election timeout, so the defaults apply only without a server. Options
	// that are settings have their defaults in package config.
	defaultLeaseSecondsMin = 2
	defaultRequestTimeout  = 7 * time.Second
	defaultLeaderTimeout   = 3 * time.Second

	// frameOverhead is how much larger than the largest proposal a message may be, so that
	// the error for a slightly larger one is RequestTooLarge and not the transport's.
	frameOverhead = 512 * 1024
)

// resolveZeros replaces the zeros that stand for a default.
func resolveZeros(r config.Requests) config.Requests {
	defaults := config.Defaults().Requests
	r = cmp.Or(r, defaults)
	r.MemoryBytes = cmp.Or(r.MemoryBytes, host.LimitsOfMember().OneRequest)
	r.SlowRequest = cmp.Or(r.SlowRequest, defaults.SlowRequest)
	r.AuthTokenTTL = cmp.Or(r.AuthTokenTTL, defaults.AuthTokenTTL)
	return r
}

func (o Options) withDefaults() Options {
	o.Requests = resolveZeros(o.Requests)
	o.LeaseSecondsMin = cmp.Or(o.LeaseSecondsMin, defaultLeaseSecondsMin)
	o.RequestTimeout = cmp.Or(o.RequestTimeout, defaultRequestTimeout)
	o.LeaderTimeout = cmp.Or(o.LeaderTimeout, defaultLeaderTimeout)
	if o.CertificateExpiry == nil {
		o.CertificateExpiry = func() time.Time { return time.Time{} }
	}
	if o.CheckRevoked == nil {
		o.CheckRevoked = func([][]*x509.Certificate) error { return nil }
	}
	if o.ClientCertificates == nil {
		o.ClientCertificates = func(time.Duration) []certificate.InUse { return nil }
	}
	if o.Connections == nil {
		o.Connections = func() int64 { return 0 }
	}
	if o.Machine == nil {
		o.Machine = func() host.Facts { return host.Facts{} }
	}
	if o.Settings == nil {
		o.Settings = func() []Setting { return []Setting{} }
	}
	if o.RecentLog == nil {
		o.RecentLog = func() []json.RawMessage { return nil }
	}
	if o.Metrics == nil {
		o.Metrics = new(metric.Registry)
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o
}

// API serves the requests to one member.
type API struct {
	// Immutable after New.
	options Options
	backend Backend
	gate    *gate.Gate
	calls   *gate.Calls
	logins  v3.Logins
	signed  *login.Signed // nil with JWTs
	console *httpapi.API  // also answers other members if it is not served
	modules *modules.Set
	metrics http.Handler

	inside insideConn
}

// NewJWT reads the keys of tokens.
func NewJWT(o JWTOptions) (*JWT, error) { return login.NewJWT(o) }

// New returns the API of a backend.
func New(o Options, backend Backend) *API {
	o = o.withDefaults()
	a := &API{options: o, backend: backend}
	a.logins.Passwords = login.NewPasswords(o.Requests.BcryptCost)
	var tokens gate.Tokens
	if o.JWT != nil {
		a.logins.Tokens, tokens = o.JWT, o.JWT
	} else {
		keys := func() []state.TokenKey { return backend.View().Users().TokenKeys() }
		signed := login.NewSigned(o.Requests.AuthTokenTTL, keys, a.publishTokenKey, func() (ahead []time.Duration) {
			for _, p := range backend.Traffic().Peers {
				ahead = append(ahead, p.ClockAhead)
			}
			return ahead
		})
		a.signed, a.logins.Tokens, tokens = signed, signed, signed
		backend.Handle(callTokenUses, a.handleTokenUses)
	}
	a.gate = gate.New(gate.Options{
		Requests:      o.Requests,
		BudgetBytes:   host.LimitsOfMember().LargeRequests,
		Timeout:       o.RequestTimeout,
		LeaderTimeout: o.LeaderTimeout,
		Follow:        o.Follow,
		Tokens:        tokens, JWT: o.JWT != nil, CertificateUsers: o.CertificateUsers,
		Audit: o.Audit, Metrics: o.Metrics, Latency: o.Latency, Logger: o.Logger,
	}, backend)
	o.Metrics.GaugeFunc("etcd_debugging_auth_revision", "Revision of users and roles.", func() float64 {
		return float64(backend.View().Users().Revision())
	})
	o.Metrics.GaugeFunc("kvorum_server_is_witness", "1 if this member is a witness: it votes but stores no data.", func() float64 {
		if own, _ := backend.View().Member(backend.Status().Member); own.Witness {
			return 1
		}
		return 0
	})
	a.calls = gate.NewCalls(a.gate, o.CallDurations, o.Tracer, o.Logger)
	a.metrics = ops.Metrics(o.Metrics, ops.Identity{
		Member: backend.Status().Member, Versions: a.versions, Features: o.Features, QuotaBytes: func() int64 { return max(0, a.gate.Requests().Quota()) },
		Machine: o.Machine, Certificate: o.CertificateExpiry,
	})
	a.modules = modules.New(a.host())
	a.modules.Queues.RunAt(queueMember{a, gate.NewQueueWrites(a.calls)})
	a.console = httpapi.New(httpapi.Options{
		Passwords: a.logins.Passwords,
		Services:  a.modules.Services,
		ReadOnly:  o.ReadOnlyConsole, Name: o.ClusterName, InitialNames: o.Founders, Version: buildinfo.Version(),
		Certificate: o.CertificateExpiry, Backups: o.Backups, Follow: o.Follower, Connections: o.Connections, Latency: o.Latency,
		Machine: o.Machine, Settings: o.Settings, Log: o.RecentLog, JWT: o.JWT != nil,
		Metrics: o.Metrics, ClientCertificates: o.ClientCertificates,
		CheckRevoked: o.CheckRevoked,
	}, a.gate, a.calls, backend)
	return a
}

// SetRequests replaces the settings for later requests. Only reloadable settings may differ from those that New received.
func (a *API) SetRequests(r config.Requests) { a.gate.SetRequests(resolveZeros(r)) }

// Run measures the traffic that consoles show, and runs the coordination modules, until ctx ends.
func (a *API) Run(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { a.modules.Run(ctx) })
	wg.Go(func() { a.gate.Open.EndWithdrawn(ctx) })
	wg.Go(func() { a.gate.IDs.Run(ctx) })
	wg.Go(func() { a.endStaleCalls(ctx) })
	wg.Go(func() { a.endSupersededWaits(ctx) })
	wg.Go(func() { a.collectTokenUses(ctx) })
	a.console.Run(ctx)
	wg.Wait()
}

// versions returns the versions that clients see. While a downgrade is enabled, two of them are
// those of its target.
func (a *API) versions() ops.Versions {
	cluster := cmp.Or(a.backend.View().Downgrade, ClusterVersion)
	return ops.Versions{Server: ServerVersion, Cluster: cluster, Storage: cluster}
}

// MessageBytesMax is the largest message that a gRPC server should accept.
func (a *API) MessageBytesMax() int { return int(a.gate.Requests().MaxRequestBytes) + frameOverhead }

// Register registers all services with s, an *rpc.Server. Each call is admitted and
// measured, so s needs no interceptors.
func (a *API) Register(s v3.Registrar) { v3.Register(a.services(), a.gate, a.calls, a.backend, s) }

func (a *API) services() v3.Options {
	queues := queue.Service{
		Module: a.modules.Queues, Identify: router.Identifier(&a.inside), Header: rpc.Header, UrgentFailed: a.calls.RenewalFailed,
	}
	return v3.Options{
		ResponseBytesMax: simhook.Apply(simhook.WatchPiece, a.MessageBytesMax()),
		LeaseSecondsMin:  a.options.LeaseSecondsMin,
		PeersUseTLS:      a.options.PeersUseTLS,
		LocalPeersClear:  a.options.LocalPeersClear,
		Version:          ServerVersion,
		ClusterVersion:   ClusterVersion,
		Logins:           a.logins,
		Queues:           queues,
		Follower:         a.options.Follower,
		Connections:      a.options.Connections,
		Metrics:          a.options.Metrics,
	}
}

// Members returns the service for other members, which the peer port provides.
func (a *API) Members() Members { return v3.NewMembers(a.services(), a.gate, a.backend) }

// HTTP returns the handler of all requests on the client ports except gRPC. The JSON
// gateway calls the gRPC services over conn, so that the same limits apply.
//
// The second handler, if not nil, may serve plain requests instead of the first.
func (a *API) HTTP(conn grpc.ClientConnInterface) (all http.Handler, plain web.Handler, err error) {
	unlimited := conn
	a.inside.conn.Store(&unlimited)
	conn = a.gate.Memory.TextLimit().Conn(conn)
	mux := http.NewServeMux()
	metrics := export.RestrictNames(a.metrics, a.maySeeNames)
	ops.Register(mux, ops.Options{Versions: a.versions, Pprof: a.gate.Requests().EnablePprof}, a.gate.Probes(), metrics, a.options.Metrics)
	session := func(next http.Handler) http.Handler { return next }
	if !a.options.NoConsole {
		routes := a.routes(conn)
		for _, path := range modules.Paths {
			mux.Handle(path, routes)
		}
		if a.options.ConsoleFiles != nil {
			mux.Handle(console.Path, console.Handler(a.options.ConsoleFiles)) // the mux redirects /ui to this path
			mux.HandleFunc("/{$}", console.Root)
		}
		session = a.gatewayForConsole
	}
	if a.gate.Requests().EnableGateway {
		// In JSON, bytes are encoded as base64 and numbers as strings.
		h, err := gateway.New(conn, 2*int64(a.MessageBytesMax()), a.admitText)
		if err != nil {
			return nil, nil, err
		}
		for _, path := range gateway.Paths {
			mux.Handle(path, session(a.options.Tracer.Handler(h)))
		}
	}
	guarded := func(next http.Handler) http.Handler { return a.gate.Admission.CloseIfSuperseded(a.rejectForeign(next)) }
	if !a.gate.Requests().EnableV2 {
		return guarded(a.gate.Auth.DropOutdatedCertificates(mux)), nil, nil
	}
	tree := v2.New(v2.Options{
		Members:   v3.NewCluster(a.services(), a.gate, a.backend),
		Passwords: a.logins.Passwords,
		Logger:    a.options.Logger,
	}, a.gate, a.backend)
	if a.options.CertificateUsers {
		// Plain requests do not show their certificate.
		return guarded(a.gate.Auth.DropOutdatedCertificates(tree.Guard(mux))), nil, nil
	}
	return guarded(tree.Guard(mux)), tree, nil
}

// admitText waits until the response to a request may be converted to JSON.
func (a *API) admitText(ctx context.Context, request any) (done func(), err error) {
	view := a.backend.View()
	large := func(r *pb.RangeRequest) bool { return r != nil && state.CheckRange(r) == nil && view.Large(r) }
	switch r := request.(type) {
	case *pb.RangeRequest:
		return a.gate.Reads.StartText(ctx, large(r))
	case *pb.DeleteRangeRequest:
		return a.gate.Reads.StartText(ctx, r.PrevKv && large(&pb.RangeRequest{Key: r.Key, RangeEnd: r.RangeEnd}))
	case *pb.TxnRequest:
		ops := slices.Concat(r.Success, r.Failure)
		return a.gate.Reads.StartText(ctx, len(ops) > 10 || slices.ContainsFunc(ops, func(op *pb.RequestOp) bool { return large(op.GetRequestRange()) }))
	}
	return a.gate.Reads.StartText(ctx, false)
}

// Monitoring returns the handler of the separate port for metrics and probes.
func (a *API) Monitoring() http.Handler {
	mux := http.NewServeMux()
	ops.RegisterMonitoring(mux, a.gate.Probes(), a.metrics, a.options.Metrics)
	return mux
}
