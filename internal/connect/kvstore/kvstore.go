// Package kvstore has what every caller of a store needs, whether it runs in a client, a proxy or a member: a Store with one
// identity, its login, and the errors of recipes with their gRPC and HTTP statuses.
package kvstore

import (
	"context"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/protocol/extension"
)

// Prefix is the path below which the HTTP API is served.
const Prefix = "/api/v1/"

// Store is etcd's gRPC services with one identity. The identity belongs to the Store, not to the context of a call.
type Store struct {
	Conn  grpc.ClientConnInterface
	KV    pb.KVClient
	Lease pb.LeaseClient
	Watch pb.WatchClient

	TxnLeases *extension.TxnLeaseSupport // nil for a store that lasts for one request

	// User is equal for the requests that claim the same user, whatever their credentials are. Only the store verifies the claim,
	// so it serves for accounting alone. It is empty for a store that belongs to no request, and as secret as route.Request.Caller.
	User string

	// These are nil within a member or proxy, which sends no heartbeats to itself.
	Holdings *heartbeat.Holdings
	Budget   *heartbeat.Budget
	Slots    Slots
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
