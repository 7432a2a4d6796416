package kvstore

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// WithCallTimeout returns a store that limits each call, other than a watch.
//
// It is for operations that make several calls in a row, and must leave a hung member early. With one short deadline for the
// whole operation, each attempt on a slow network would time out, and the next would start from the beginning.
func (s Store) WithCallTimeout(timeout time.Duration) Store {
	s.Conn = withTimeout{s.Conn, timeout}
	s.KV, s.Lease = pb.NewKVClient(s.Conn), pb.NewLeaseClient(s.Conn)
	return s
}

type withTimeout struct {
	conn    grpc.ClientConnInterface
	timeout time.Duration
}

func (c withTimeout) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	return c.conn.Invoke(ctx, method, in, out, o...)
}

func (c withTimeout) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, o ...grpc.CallOption,
) (grpc.ClientStream, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	_ = cancel // the caller ends the stream with its own context, which also releases this one
	return c.conn.NewStream(ctx, desc, method, o...)
}
