package router

import (
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/rpc"
)

// Lanes is the connection of all HTTP APIs to the gRPC services of their own process.
//
// A server lets a connection hold only as much memory as remains free, and rejects its further calls. With a single
// connection, idle watches or unread responses would therefore cost lock holders their renewals. Lanes has one
// connection for each kind of call. However much the others hold, a share remains for each.
type Lanes struct {
	ordinary *grpc.ClientConn
	waiting  *grpc.ClientConn // for watches
	urgent   *grpc.ClientConn // for the calls of coord.WithReserve
}

// ConnectLanes connects to the server behind a pipe. The caller must call Close.
func ConnectLanes(pipe rpc.Pipe) (*Lanes, error) {
	l := new(Lanes)
	for _, conn := range []**grpc.ClientConn{&l.ordinary, &l.waiting, &l.urgent} {
		var err error
		if *conn, err = pipe.Connect(); err != nil {
			return nil, errors.Join(err, l.Close())
		}
	}
	return l, nil
}

// Close closes all connections.
func (l *Lanes) Close() (err error) {
	for _, conn := range []*grpc.ClientConn{l.ordinary, l.waiting, l.urgent} {
		if conn != nil {
			err = errors.Join(err, conn.Close())
		}
	}
	return err
}

func (l *Lanes) laneOf(method string, options []grpc.CallOption) *grpc.ClientConn {
	isUrgent := func(o grpc.CallOption) bool {
		_, ok := o.(coord.Urgent)
		return ok
	}
	switch {
	case slices.ContainsFunc(options, isUrgent):
		return l.urgent
	case method == pb.Watch_Watch_FullMethodName:
		return l.waiting
	}
	return l.ordinary
}

// Invoke implements grpc.ClientConnInterface.
func (l *Lanes) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	return l.laneOf(method, o).Invoke(ctx, method, in, out, o...)
}

// NewStream implements grpc.ClientConnInterface.
func (l *Lanes) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, o ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return l.laneOf(method, o).NewStream(ctx, desc, method, o...)
}
