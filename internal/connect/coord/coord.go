// Package coord is the common ground of the modules that coordinate programs, such as service discovery: a Store with one
// identity, their errors, and the declaration of their routes, which internal/serve/router serves. Modules use etcd's gRPC
// services alone, so the same code runs in members, proxies and clients.
//
//	CO1: a module calls the store with the identity of its caller, so permissions, limits and the audit log apply.
//	CO2: a GET changes nothing, because a link on any web page can cause one.
package coord

import (
	"context"
	"log/slog"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/format/txnlease"
	"github.com/kvorum/kvorum/metric"
)

// Prefix is the path below which the routes are served.
const Prefix = "/api/v1/"

// Module is one family of routes. Each member and each proxy has its own instance.
type Module interface {
	Routes() []Route

	// Run does the module's background work until ctx ends.
	Run(ctx context.Context)
}

// Host is the member or proxy that runs a Module.
type Host struct {
	// Store has the identity of the host. A member may read all keys; a proxy has the permissions of its own user,
	// if any. Never return data from it without checking that the caller may read it (CO1).
	Store Store

	// HasKeys reports whether keys with a prefix exist, without a request. Modules use it to stay idle in clusters
	// that do not use them. It is nil at a proxy.
	HasKeys func(prefix string) bool

	Namespace string // the prefix that a proxy adds to all keys; the permissions of roles include it

	// ConsulDatacenter is the only datacenter that Consul's routes accept. If it is empty, they accept any.
	ConsulDatacenter string

	MemoryBytes     int64 // memory available to the process; modules derive their limits from it
	RequestBytesMax int   // size limit of a request to the store

	Waits *Waits // shared by all modules; if it is nil, each kind of request has its own reserve

	Metrics *metric.Registry
	Logger  *slog.Logger
}

// Store is etcd's gRPC services with one identity. The identity belongs to the Store, not to the context of a call.
type Store struct {
	Conn  grpc.ClientConnInterface
	KV    pb.KVClient
	Lease pb.LeaseClient
	Watch pb.WatchClient

	TxnLeases *txnlease.Support // nil for a store that lasts for one request

	// User is equal for the requests that claim the same user, whatever their credentials are. Only the store verifies the claim,
	// so it serves for accounting alone. It is empty for a store that belongs to no request, and as secret as Request.Caller.
	User string

	// These are nil within a member or proxy, which sends no heartbeats to itself.
	Holdings *heartbeat.Holdings
	Budget   *heartbeat.Budget
	Turns    Turns
}

// NewStore returns the services of a connection. The options apply to each call. The size of responses is not
// limited, unless an option says otherwise.
func NewStore(conn grpc.ClientConnInterface, options ...grpc.CallOption) Store {
	conn = withOptions{conn, append([]grpc.CallOption{grpc.MaxCallRecvMsgSize(math.MaxInt32)}, options...)}
	return Store{Conn: conn, KV: pb.NewKVClient(conn), Lease: pb.NewLeaseClient(conn), Watch: pb.NewWatchClient(conn)}
}

// Urgent is the option of calls that use the reserve of router.Lanes. Other connections ignore it.
type Urgent struct{ grpc.EmptyCallOption }

// WithReserve returns a connection whose calls have the option Urgent.
func WithReserve(conn grpc.ClientConnInterface) grpc.ClientConnInterface {
	return withOptions{conn, []grpc.CallOption{Urgent{}}}
}

type withOptions struct {
	conn    grpc.ClientConnInterface
	options []grpc.CallOption
}

func (c withOptions) with(more []grpc.CallOption) []grpc.CallOption {
	return append(c.options[:len(c.options):len(c.options)], more...)
}

func (c withOptions) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	return c.conn.Invoke(ctx, method, in, out, c.with(o)...)
}

func (c withOptions) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, o ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return c.conn.NewStream(ctx, desc, method, c.with(o)...)
}

// PrefixEnd returns the end of the range of all keys with a prefix, in the form that etcd's requests use.
func PrefixEnd(prefix string) string {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] < 0xff {
			return prefix[:i] + string([]byte{prefix[i] + 1})
		}
	}
	return "\x00"
}
