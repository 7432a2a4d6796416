// Package client connects Go programs to a kvorum cluster. It has five parts:
//
//   - keys, leases and watches, through the interfaces of etcd's clientv3, which [Client] embeds
//   - services: [Client.Register] and [Client.Resolve]
//   - configuration: [Follow]
//   - locks and elections: [Client.Lock] and [Client.Campaign]
//   - queues: [Client.Enqueue] and [Client.Work]
//
// Give the client the endpoints of all members, or a name or balancer that leads to them. If a member is killed, frozen or
// cut off, requests and watches move to another.
// While the cluster has no quorum, a call may wait until its context ends.
//
// Problems that no call can return, such as a failed heartbeat, are logged to [slog.Default]. Outages are at most warnings,
// and denials are errors.
package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/feature/lock"
)

// Config is the configuration of etcd's client. Most programs set only Endpoints, TLS, Username and Password.
type Config = clientv3.Config

// Client is a connection to a cluster, as one user. It is safe for concurrent use, and a program needs only one.
type Client struct {
	clientv3.KV
	clientv3.Lease
	clientv3.Watcher

	conn      *cluster.Conn
	login     login
	spares    *lock.Spares
	resolvers sync.Map // *resolver by the name of its service
	workers   sync.Map // its keys are the *activeWorker of each call of Work
	panicked  panicFlag

	stopping  context.Context // ends when Close is called
	beginStop context.CancelFunc

	open    context.Context // ends when Close has given the jobs their FinishWait
	close   context.CancelCauseFunc
	mu      sync.Mutex     // orders additions to running before the wait of Close
	running sync.WaitGroup // the activities that Close waits for
}

// ErrClosed ends the activities of a client that is closed.
var ErrClosed = errors.New("kvorum: the client is closed")

// New returns a client. It does not wait for a member, so a program can start during an outage; the first request reports
// a wrong password. Config.DialKeepAliveTime defaults to 10 s, and a negative value disables pings.
// Config.AutoSyncInterval is not supported. The caller must call Close.
func New(cfg Config) (*Client, error) {
	if cfg.AutoSyncInterval != 0 {
		return nil, errors.New("kvorum: AutoSyncInterval is not supported: list all members in Endpoints, or use a proxy")
	}
	if cfg.Logger == nil && cfg.LogConfig == nil {
		cfg.Logger = zap.NewNop()
	}
	if cfg.DialKeepAliveTime == 0 { // calls that cannot move, such as a snapshot, end only with their connection
		cfg.DialKeepAliveTime, cfg.DialKeepAliveTimeout = 10*time.Second, cmp.Or(cfg.DialKeepAliveTimeout, 6*time.Second)
	}
	conn, err := cluster.Open(cfg)
	if err != nil {
		return nil, err
	}
	c := &Client{KV: conn.KV, Lease: conn.Lease, Watcher: conn.Watcher, conn: conn, login: loginOf(cfg), spares: lock.NewSpares(conn.Store)}
	c.open, c.close = context.WithCancelCause(conn.Ctx())
	c.stopping, c.beginStop = context.WithCancel(c.open)
	return c, nil
}

// Etcd returns etcd's client on the same connection, for its other APIs and for libraries that require one. Do not close
// it or change its endpoints.
func (c *Client) Etcd() *clientv3.Client { return c.conn.Client }

// Close removes the client's registrations, waits for its workers, and closes the connection. It ends the contexts of
// locks that are still held, and leaves those locks to expire, since their holders may still be running.
// Running jobs first get their [WorkOptions.FinishWait], during which only the registrations are removed.
func (c *Client) Close() error {
	c.panicked.check()
	c.beginStop()
	c.stopWorkers()
	c.mu.Lock()
	c.close(ErrClosed)
	c.mu.Unlock()
	c.running.Wait()
	c.spares.Close()
	c.conn.Close()
	return nil
}

// begin registers an activity that Close waits for. Its context also ends with Close. The activity must call end.
func (c *Client) begin(ctx context.Context) (_ context.Context, end func(), _ error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open.Err() != nil {
		return nil, nil, ErrClosed
	}
	c.running.Add(1)
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(c.open, func() { cancel(ErrClosed) })
	return ctx, func() { stop(); cancel(nil); c.running.Done() }, nil
}

// background runs an activity until it returns. Both stop and Close end its context, and wait for it.
func (c *Client) background(run func(context.Context)) (stop func(), _ error) {
	ctx, end, err := c.begin(context.Background())
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		defer end()
		run(ctx)
	})
	return func() { cancel(); running.Wait() }, nil
}

// failed adds the operation to an error, which may be nil. Errors of the store become those of etcd's package rpctypes.
func failed(ctx context.Context, operation, name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("kvorum: %s %q: %w", operation, name, cmp.Or(context.Cause(ctx), rpctypes.Error(err)))
}

// withGrant adds the command that permits a request to its denial. It returns other errors unchanged.
func withGrant(err error, access string, subject permission.Subject) error {
	if !kvstore.Is(err, rpctypes.ErrPermissionDenied) {
		return err
	}
	return fmt.Errorf("%w; to permit it: %s", err, permission.GrantCommand("kvorum", permission.AnyRole, access, subject.Arguments("")))
}

func logAt(level slog.Level) func(format string, args ...any) {
	return func(format string, args ...any) {
		slog.Log(context.Background(), level, "kvorum: "+fmt.Sprintf(format, args...))
	}
}
