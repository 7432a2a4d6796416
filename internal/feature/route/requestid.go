package route

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// The headers of the routes that call Request.Once, in requests and in responses.
var (
	IdempotencyHeaders = []Parameter{
		Text("Idempotency-Key", "Unique text. Repetitions with it are not executed, and get the first outcome."),
		Text("Kvorum-Position", "Rejects an attempt that arrives after its Idempotency-Key may have been forgotten."),
	}
	IdempotencyResult = Text("Kvorum-Idempotency", "Present if the Idempotency-Key was honored: executed or repeated.")
	IdempotencyScope  = Text("Kvorum-Idempotency-Scope", "Changes when the cluster forgets all Idempotency-Keys, as at a restore.")
)

// Once returns the client for the one write that carries the request's Idempotency-Key, if it has any. That write must
// be the same for each repetition of the request.
func (r *Request) Once() pb.KVClient { return pb.NewKVClient(onceConn{r.Store.Conn, r}) }

// Repeated reports whether the write of Once has received the outcome of an earlier attempt.
func (r *Request) Repeated() bool {
	return r.Writer.Header().Get(extension.ResultHeader) == requestid.Repeated
}

// onceConn gives calls the ID of an HTTP request, and copies their result headers to its response.
type onceConn struct {
	grpc.ClientConnInterface
	request *Request
}

func (c onceConn) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	for _, name := range []string{requestid.Header, extension.PositionHeader} {
		if value := c.request.Header.Get(name); value != "" {
			ctx = metadata.AppendToOutgoingContext(ctx, name, requestid.FromHTTP(value))
		}
	}
	var header metadata.MD
	err := c.ClientConnInterface.Invoke(ctx, method, in, out, append(o, grpc.Header(&header))...)
	for _, name := range []string{extension.ResultHeader, extension.ScopeHeader} {
		if values := header[name]; len(values) > 0 {
			c.request.Writer.Header().Set(name, values[0])
		}
	}
	return err
}
