package router

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// Lanes is the connection of all HTTP APIs to the gRPC services of their own process.
//
// A server lets a connection hold only as much memory as remains free, and rejects its further calls. With a single
// connection, idle watches or unread responses would therefore cost lock holders their renewals. Lanes has one
// connection for each kind of call. However much the others hold, a share remains for each.
type Lanes struct {
	pipes  [laneCount]*grpc.ClientConn
	opened [laneCount]sync.Once
	direct atomic.Pointer[[laneCount]grpc.ClientConnInterface] // nil until CallDirectly
}

const (
	ordinaryLane = iota
	waitingLane  // for watches
	urgentLane   // for the calls of kvstore.WithReserve
	laneCount
)

// ConnectLanes connects to the server behind a pipe. The caller must call Close.
func ConnectLanes(pipe rpc.Pipe) (_ *Lanes, err error) {
	l := new(Lanes)
	for i := range l.pipes {
		if l.pipes[i], err = pipe.Connect(); err != nil {
			return nil, errors.Join(err, l.Close())
		}
	}
	return l, nil
}

// CallDirectly lets unary calls bypass the pipe; see rpc.Server.Direct. It is a separate step because the server needs its HTTP
// handler, and so the Lanes, to be created.
func (l *Lanes) CallDirectly(server *rpc.Server) {
	var direct [laneCount]grpc.ClientConnInterface
	for i, pipe := range l.pipes {
		direct[i] = server.Direct(pipe)
	}
	l.direct.Store(&direct)
}

// Close closes all connections.
func (l *Lanes) Close() (err error) {
	for _, conn := range l.pipes {
		if conn != nil {
			err = errors.Join(err, conn.Close())
		}
	}
	return err
}

// laneOf returns the connection for a call, and the options that remain for that connection.
func (l *Lanes) laneOf(method string, options []grpc.CallOption) (grpc.ClientConnInterface, []grpc.CallOption) {
	isUrgent := func(o grpc.CallOption) bool {
		_, ok := o.(kvstore.Urgent)
		return ok
	}
	lane := ordinaryLane
	switch {
	case slices.ContainsFunc(options, isUrgent):
		lane, options = urgentLane, slices.DeleteFunc(slices.Clone(options), isUrgent)
	case method == pb.Watch_Watch_FullMethodName:
		lane = waitingLane
	}
	l.opened[lane].Do(l.pipes[lane].Connect) // also for a direct call, so that a lane in use has a constant footprint
	if direct := l.direct.Load(); direct != nil {
		return direct[lane], options
	}
	return l.pipes[lane], options
}

// Invoke implements grpc.ClientConnInterface.
func (l *Lanes) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	lane, o := l.laneOf(method, o)
	return lane.Invoke(ctx, method, in, out, o...)
}

// NewStream implements grpc.ClientConnInterface.
func (l *Lanes) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, o ...grpc.CallOption,
) (grpc.ClientStream, error) {
	lane, o := l.laneOf(method, o)
	return lane.NewStream(ctx, desc, method, o...)
}
