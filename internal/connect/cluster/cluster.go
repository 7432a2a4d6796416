// Package cluster assembles the connections behind a client.Client: etcd's client library and the HTTP client, on one
// endpoint pool and with one token. The commands reach through it what the public package does not export.
package cluster

import (
	"cmp"
	"context"
	"crypto/tls"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/system/resolve"
	"github.com/kvorum/kvorum/internal/transport/grpcdial"
	"github.com/kvorum/kvorum/internal/transport/tlsfiles"
)

// Defaults that commands and programs share.
const (
	DefaultEndpoint    = "127.0.0.1:2379"
	DefaultDialTimeout = 2 * time.Second
	DefaultTimeout     = 5 * time.Second
)

// Fixed windows turn off gRPC's estimate of the bandwidth, which answers each isolated response with a ping, and so doubles the
// packets of an idle client. A stream then carries up to 40 MB a second over a round trip of 100 ms.
var fixedWindows = []grpc.DialOption{grpc.WithStaticStreamWindowSize(4 << 20), grpc.WithStaticConnWindowSize(16 << 20)}

// Conn is the connections to one cluster, as one user. They log in again when the token expires, and reconnect within
// two seconds after an outage of all members.
type Conn struct {
	*clientv3.Client

	Store   kvstore.Store     // its calls wait for a connection, so give them a deadline
	API     *apiclient.Client // requires a server that serves /api/v1, unlike Client and Store
	Timeout time.Duration     // for one request

	Mark atomic.Pointer[Mark] // from the last response to an enqueue; nil if that had none

	pool   *failover.Pool
	dialer *resolve.Dialer
	login  *kvstore.Login // nil without a user

	longPolls longPolls

	running sync.WaitGroup // goroutines that end when Client is closed
}

type timeoutOption struct {
	grpc.EmptyDialOption
	timeout time.Duration
}

// WithTimeout returns a dial option that sets Conn.Timeout.
func WithTimeout(d time.Duration) grpc.DialOption { return timeoutOption{timeout: d} }

type commandOption struct{ grpc.EmptyDialOption }

// AsCommand returns a dial option that sets failover.Options.Command.
func AsCommand() grpc.DialOption { return commandOption{} }

type carryOption struct {
	grpc.EmptyDialOption
	policy failover.CarryPolicy
}

// WithCarry returns a dial option that sets failover.Options.Carry, whatever the other options are.
func WithCarry(policy failover.CarryPolicy) grpc.DialOption { return carryOption{policy: policy} }

type connKey struct{}

// Of returns the Conn that a client belongs to.
func Of(c *clientv3.Client) *Conn { return c.Ctx().Value(connKey{}).(*Conn) }

// Open returns a Conn without waiting for a member. The caller must call Close.
func Open(cfg clientv3.Config) (_ *Conn, err error) {
	c := &Conn{Timeout: DefaultTimeout}
	c.longPolls.config, c.longPolls.lanes = cfg, []*lane{{conn: c}}
	isCommand, carry := false, failover.CarryWhenBusy
	var chosen *failover.CarryPolicy
	for _, option := range cfg.DialOptions {
		switch o := option.(type) {
		case timeoutOption:
			c.Timeout = o.timeout
		case commandOption:
			isCommand = true
		case carryOption:
			chosen = &o.policy
		default:
			// gRPC's options are opaque. Any of them may be a stats handler, credentials or a compressor, which a call stream would bypass.
			if !tlsfiles.IsOption(option) {
				carry = failover.CarryNever
			}
		}
	}
	var loginOptions []grpc.DialOption
	if cfg.Username != "" && cfg.Token == "" {
		c.login = kvstore.NewLogin(cfg.Username, cfg.Password)
		loginOptions = c.login.DialOptions()
	}
	cfg.Username, cfg.Password = "", "" // the client library would log in again for each stream
	cfg.Context = context.WithValue(cmp.Or(cfg.Context, context.Background()), connKey{}, c)
	c.dialer = resolve.NewDialer(cfg.Context)
	c.pool = newPool(cfg, failover.Options{Command: isCommand, Dialer: c.dialer, LearnerWait: c.Timeout, Carry: *cmp.Or(chosen, &carry)})
	cfg.DialOptions = slices.Concat(
		fixedWindows,
		[]grpc.DialOption{c.pool.WithDialer(grpcdial.Func(c.dialer))},
		cfg.DialOptions, loginOptions, c.pool.DialOptions(max(cfg.DialTimeout, c.Timeout)))
	if c.Client, err = tlsfiles.NewClient(cfg); err != nil {
		c.pool.Close()
		return nil, err
	}
	c.pool.Attach(c.ActiveConnection())
	c.Store, c.API = kvstore.NewStore(c.ActiveConnection(), grpc.WaitForReady(true)), c.apiClient(cfg)
	c.Store.Holdings, c.Store.Budget = new(heartbeat.Holdings), c.pool.Budget()
	c.Store.Slots = &slots{client: heartbeatpb.NewTurnsClient(c.Store.Conn)}
	c.Lease = leases{c.Lease}
	c.Store.TxnLeases = new(extension.TxnLeaseSupport)
	c.Watcher = newWatcher(c)
	if tlsfiles.HasCertificate(cfg) {
		c.running.Go(func() { c.pool.FollowCertificate(c.Ctx(), func() *tls.Config { return cfg.TLS }, c.API.Reconnect) })
	}
	c.running.Go(func() { tlsfiles.WarnOfExpiry(c.Ctx(), cfg) })
	c.running.Go(func() { c.pool.FollowHoldings(c.Ctx(), c.Store.Holdings) })
	return c, nil
}

// LogIn checks the password, if there is one. Otherwise the first request does.
func (c *Conn) LogIn(ctx context.Context) error {
	if c.login == nil {
		return nil
	}
	_, err := c.login.Token(ctx, func(ctx context.Context, user, password string) (string, error) {
		r, err := c.Authenticate(ctx, user, password)
		if err != nil {
			return "", err
		}
		return r.Token, nil
	})
	return err
}

// Close closes the connections.
func (c *Conn) Close() {
	c.API.Close()
	c.pool.Close()
	c.Client.Close()
	c.longPolls.close()
	c.running.Wait()
}

// newPool returns a pool with the endpoints of cfg, under the addresses that the client library passes to gRPC.
func newPool(cfg clientv3.Config, o failover.Options) *failover.Pool {
	var addresses []string
	for _, endpoint := range cfg.Endpoints {
		network, address, _ := Target(endpoint)
		if network == "unix" && strings.HasPrefix(address, "/") {
			address = "unix://" + address
		} else if network == "unix" {
			address = "unix:" + address
		}
		addresses = append(addresses, address)
	}
	return failover.NewPool(o, addresses...)
}

func (c *Conn) apiClient(cfg clientv3.Config) *apiclient.Client {
	o := apiclient.Options{
		TLS:         func() *tls.Config { return tlsfiles.Current(cfg) },
		DialTimeout: cfg.DialTimeout, Token: cfg.Token, Login: c.login, Pool: c.pool, Dialer: c.dialer,
	}
	for _, endpoint := range cfg.Endpoints {
		network, address, secure := Target(endpoint)
		secure = secure || (cfg.TLS != nil && !strings.HasPrefix(endpoint, "http://"))
		o.Endpoints = append(o.Endpoints, apiclient.Endpoint{Network: network, Address: address, TLS: secure})
	}
	return apiclient.New(o)
}

// Target returns the network and address to dial for an endpoint, and whether its
// scheme requires TLS.
func Target(endpoint string) (network, address string, secure bool) {
	u, err := url.Parse(endpoint)
	if err != nil || (u.Host == "" && u.Path == "") {
		return "tcp", endpoint, false
	}
	switch u.Scheme {
	case "unix", "unixs":
		return "unix", u.Host + u.Path, u.Scheme == "unixs"
	case "http", "https":
		return "tcp", u.Host, u.Scheme == "https"
	}
	return "tcp", endpoint, false
}
