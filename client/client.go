// Package client connects Go programs to a kvorum cluster. It has five parts:
//
//   - keys, leases and watches, through the interfaces of etcd's clientv3, which [Client] embeds
//   - services: [Client.Register] and [Client.Resolve]
//   - configuration: [Follow]
//   - locks and elections: [Client.Lock] and [Client.Campaign]
//   - queues: [Client.Enqueue] and [Client.Work]
//
// Give the client the endpoints of all members. If one is killed, frozen or cut off, requests and watches move to another.
// While the cluster has no quorum, a call may wait until its context ends.
//
// Problems that no call can return, such as a failed heartbeat, are logged to [slog.Default].
package client

import (
	"context"
	"errors"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/client/cluster"
)

// Config is the configuration of etcd's client. Most programs set only Endpoints, TLS, Username and Password.
type Config = clientv3.Config

// Client is a connection to a cluster, as one user. It is safe for concurrent use, and a program needs only one.
type Client struct {
	clientv3.KV
	clientv3.Lease
	clientv3.Watcher

	conn *cluster.Conn

	open    context.Context // ends when Close is called
	close   context.CancelCauseFunc
	mu      sync.Mutex     // orders additions to running before the wait of Close
	running sync.WaitGroup // the activities that Close waits for
}

// ErrClosed ends the activities of a client that is closed.
var ErrClosed = errors.New("kvorum: the client is closed")

// New returns a client. It does not wait for a member, so a program can start during an outage; the first request reports
// a wrong password. Config.AutoSyncInterval is not supported. The caller must call Close.
func New(cfg Config) (*Client, error) {
	if cfg.AutoSyncInterval != 0 {
		return nil, errors.New("kvorum: AutoSyncInterval is not supported: list all members in Endpoints, or use a proxy")
	}
	if cfg.Logger == nil && cfg.LogConfig == nil {
		cfg.Logger = zap.NewNop()
	}
	conn, err := cluster.Open(cfg)
	if err != nil {
		return nil, err
	}
	c := &Client{KV: conn.KV, Lease: conn.Lease, Watcher: conn.Watcher, conn: conn}
	c.open, c.close = context.WithCancelCause(conn.Ctx())
	return c, nil
}

// Etcd returns etcd's client on the same connection, for its other APIs and for libraries that require one. Do not close
// it or change its endpoints.
func (c *Client) Etcd() *clientv3.Client { return c.conn.Client }

// Close removes the client's registrations, waits for its workers, and closes the connection. It ends the contexts of
// locks that are still held, and leaves those locks to expire, since their holders may still be running.
func (c *Client) Close() error {
	c.mu.Lock()
	c.close(ErrClosed)
	c.mu.Unlock()
	c.running.Wait()
	c.conn.Close()
	return nil
}
