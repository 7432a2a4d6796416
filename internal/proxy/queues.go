package proxy

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// serveQueues is forward for the service of queues. The proxy's module serves the calls that the store lacks, as etcd does. It also
// receives each take first, to limit how many wait at the members. The module's own calls are only forwarded.
func (f *forwarder) serveQueues(ctx context.Context, m *method, in, out []byte) ([]byte, error) {
	if rpc.FromPipe(ctx) {
		return f.forward(ctx, m, in, out)
	}
	if m.path == queuepb.Queues_Take_FullMethodName {
		return serveDecoded(ctx, f.queues.Take, m, in, out)
	}
	response, err := f.forward(ctx, m, in, out)
	if queue.LacksService(err) {
		switch m.path {
		case queuepb.Queues_Enqueue_FullMethodName:
			return serveDecoded(ctx, f.queues.Enqueue, m, in, out)
		case queuepb.Queues_Renew_FullMethodName:
			return serveDecoded(ctx, f.queues.Renew, m, in, out)
		case queuepb.Queues_Release_FullMethodName:
			return serveDecoded(ctx, f.queues.Release, m, in, out)
		}
	}
	return response, err
}

// serveDecoded passes a request to a handler, and appends the response to out.
func serveDecoded[Request, Response proto.Message](
	ctx context.Context, handle func(context.Context, Request) (Response, error), m *method, in, out []byte,
) ([]byte, error) {
	request := m.request.New().Interface().(Request)
	if err := proto.Unmarshal(in, request); err != nil {
		return nil, status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	response, err := handle(ctx, request)
	if err != nil {
		return nil, err
	}
	return proto.MarshalOptions{}.MarshalAppend(out, response)
}
