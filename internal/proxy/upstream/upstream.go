// Package upstream connects a proxy to the members of a cluster. It keeps one
// connection to each member, and a failover.Pool distributes calls over the healthy ones. Once a
// second it checks whether each member can answer for the cluster. It updates the
// addresses from the cluster's member list, and needs no running member to start.
//
//	UP1: a call that may have reached a member is not repeated on another one,
//	    unless it only reads, has a request ID, or the member has handed it back.
//	UP2: an address that is not configured is used only after its member has shown
//	    that it belongs to the same cluster.
package upstream

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver/manual"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/system/resolve"
)

// Options of an Upstream. Endpoints or Lookup is required.
type Options struct {
	Endpoints []string // as http://host:port, https://host:port or unix:path
	// Lookup, if set, returns the endpoints instead. It is called regularly.
	Lookup func(context.Context) ([]string, error)

	SyncInterval      time.Duration // time between updates of the member list; default 10 s, negative: none
	ProbeInterval     time.Duration // time between health checks of a member; default 1 s
	ConnectTimeout    time.Duration // how long a call waits for a connected member; default 5 s
	KeepaliveInterval time.Duration // time between pings on an idle connection; default 10 s, negative: none

	KeepaliveTimeout time.Duration // how long to wait for the response to a ping; default 5 s
	SendBytesMax     int           // maximum request size; default 2 GiB - 1
	ReceiveBytesMax  int           // maximum response size; default 2 GiB - 1

	TLS    func() *tls.Config // returns a new value for each connection; required if any endpoint uses https
	Dialer *resolve.Dialer    // default: one for the network of the operating system
	Logger *slog.Logger       // default: none
}

const defaultSync = 10 * time.Second

func (o Options) withDefaults() Options {
	o.SyncInterval = cmp.Or(o.SyncInterval, defaultSync)
	o.ProbeInterval = cmp.Or(o.ProbeInterval, time.Second)
	o.ConnectTimeout = cmp.Or(o.ConnectTimeout, 5*time.Second)
	o.KeepaliveInterval = cmp.Or(o.KeepaliveInterval, 10*time.Second)
	o.KeepaliveTimeout = cmp.Or(o.KeepaliveTimeout, 5*time.Second)
	o.SendBytesMax = cmp.Or(o.SendBytesMax, math.MaxInt32)
	o.ReceiveBytesMax = cmp.Or(o.ReceiveBytesMax, math.MaxInt32)
	o.Dialer = cmp.Or(o.Dialer, new(resolve.Dialer))
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o
}

// Upstream distributes calls over the healthy members. It implements
// grpc.ClientConnInterface.
type Upstream struct {
	// BeginRead, if set before Run, is called before each linearizable read of a health check. The function that it
	// returns receives the cluster ID and the revision of the response.
	BeginRead func() func(cluster uint64, revision int64)

	// Immutable after New.
	options  Options
	pool     *failover.Pool
	conn     *grpc.ClientConn
	resolver *manual.Resolver
	http     httpForwarder

	cluster    atomic.Uint64 // the ID that checks expect; 0 until one has found it
	dialErrors sync.Map      // by address: the result of the latest attempt to connect for gRPC
	reads      checkReads

	// Owned by Run.
	outage       failover.OutageCauses // those that are logged
	hasConnected bool                  // a member has been healthy
}

// New returns an Upstream that connects at once. The caller runs and closes it.
func New(o Options) (*Upstream, error) {
	o = o.withDefaults()
	u := &Upstream{options: o, resolver: manual.NewBuilderWithScheme("kvorum")}
	u.BeginRead = func() func(uint64, int64) { return func(uint64, int64) {} }
	u.pool = failover.NewPool(failover.Options{Proxy: true, Dialer: o.Dialer, Carry: failover.CarryWhenBusy})
	u.http.init(u)
	configured, err := addresses(o.Endpoints, o.TLS != nil)
	if err != nil {
		return nil, err
	}
	u.pool.SetAddresses(configured, nil)
	u.resolver.InitialState(u.resolverState())

	dialOptions := []grpc.DialOption{
		grpc.WithResolvers(u.resolver),
		u.pool.WithDialer(func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := u.connect(ctx, address, "h2")
			u.dialErrors.Store(address, err)
			return conn, err
		}),
		grpc.WithTransportCredentials(insecure.NewCredentials()), // connect does the TLS handshake
		grpc.WithIdleTimeout(0),
		grpc.WithDisableRetry(), // it would change members' error texts
		grpc.WithDefaultCallOptions(grpc.MaxCallSendMsgSize(o.SendBytesMax), grpc.MaxCallRecvMsgSize(o.ReceiveBytesMax)),
	}
	dialOptions = append(dialOptions, u.pool.DialOptions(3*time.Second)...)
	if o.KeepaliveInterval > 0 {
		dialOptions = append(dialOptions, grpc.WithKeepaliveParams(keepalive.ClientParameters{
			Time: o.KeepaliveInterval, Timeout: o.KeepaliveTimeout, PermitWithoutStream: true,
		}))
	}
	u.conn, err = grpc.NewClient(u.resolver.Scheme()+":///members", dialOptions...)
	if err != nil {
		return nil, fmt.Errorf("upstream: %w", err)
	}
	u.pool.Attach(u.conn)
	u.conn.Connect()
	return u, nil
}

// Close ends all connections and calls. Run must have returned.
func (u *Upstream) Close() error {
	defer u.reads.running.Wait()
	u.http.transport.Load().CloseIdleConnections()
	u.pool.Close()
	return u.conn.Close()
}

// Run checks the members and updates their addresses until ctx ends.
func (u *Upstream) Run(ctx context.Context) {
	if u.options.TLS != nil {
		var following sync.WaitGroup
		defer following.Wait()
		following.Go(func() {
			u.pool.FollowCertificate(ctx, u.options.TLS, func() { resolve.RenewTransport(&u.http.transport) })
		})
	}
	var synced time.Time
	every := u.options.SyncInterval
	if every < 0 {
		every = defaultSync // still the interval of Lookup
	}
	for ctx.Err() == nil {
		changed := u.probe(ctx)
		if syncs := u.options.Lookup != nil || u.options.SyncInterval > 0; syncs && (changed || time.Since(synced) >= every) {
			if u.sync(ctx) {
				synced = time.Now()
			}
		}
		interval := u.options.ProbeInterval
		if u.Health() == nil { // otherwise the renewals of its clients wait for the next check
			interval += u.Budget().Interval().Duration() // each machine of a large fleet may have a proxy
		}
		select {
		case <-ctx.Done():
		case <-time.After(interval):
		}
	}
}
