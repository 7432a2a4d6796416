package cluster

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/resume"
)

// watchClient gives etcd's client library streams that resume by themselves. The library's own resumption gives up at a
// member without a leader, and can deliver an event from before the start of the watch.
type watchClient struct{ conn *Conn }

func (c watchClient) Watch(ctx context.Context, o ...grpc.CallOption) (pb.Watch_WatchClient, error) {
	return watchStream{resumed: resume.Watch(ctx, resume.Options{
		Open:          func(ctx context.Context) (pb.Watch_WatchClient, error) { return c.conn.Store.Watch.Watch(ctx, o...) },
		Resumes:       isBreak,
		LeaderWait:    c.conn.Timeout,
		TrackProgress: true,
	})}, nil
}

// isBreak reports whether a stream has ended because of its connection or its member.
func isBreak(err error) bool {
	return status.Code(err) == codes.Unavailable || status.Code(err) == codes.Internal
}

type watchStream struct {
	grpc.ClientStream // nil: the library calls only Send and Recv
	resumed           *resume.Stream
}

func (s watchStream) Recv() (*pb.WatchResponse, error) { return s.resumed.Recv() }

func (s watchStream) Send(r *pb.WatchRequest) error {
	s.resumed.Send(r)
	return nil
}
