package standby

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// overlapWatches makes each watch begin one revision earlier than requested. The receiver must discard that revision.
//
// Older releases of etcd accept a watch that begins at the compacted revision, but omit the deletions of that revision. A
// watch that begins before it fails instead, which causes a new copy. This is an interceptor because the client library
// also creates watches by itself, whenever it reconnects.
func overlapWatches(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, o ...grpc.CallOption,
) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, conn, method, o...)
	if err != nil {
		return nil, err
	}
	return overlappingStream{stream}, nil
}

type overlappingStream struct{ grpc.ClientStream }

func (s overlappingStream) SendMsg(m any) error {
	if r, ok := m.(*pb.WatchRequest); ok && r.GetCreateRequest().GetStartRevision() > 1 {
		r = proto.CloneOf(r)
		r.GetCreateRequest().StartRevision--
		m = r
	}
	return s.ClientStream.SendMsg(m)
}
