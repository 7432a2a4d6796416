package api

import (
	"context"
	"math"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/api/internal/gate"
	"github.com/kvorum/kvorum/fault"
)

// textConn rejects the responses that are too large to convert to JSON, before it receives them.
type textConn struct {
	grpc.ClientConnInterface
	limit grpc.CallOption
}

func (a *API) textConn(conn grpc.ClientConnInterface) textConn {
	return textConn{conn, grpc.MaxCallRecvMsgSize(int(min(a.gate.TextBytesMax(), math.MaxInt32)))}
}

func (c textConn) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	err := c.ClientConnInterface.Invoke(ctx, method, in, out, append(o, c.limit)...)
	// Only reads: the error says that a request was not executed.
	if strings.HasSuffix(method, "/Range") && err != nil &&
		strings.Contains(status.Convert(err).Message(), "received message larger than max") {
		return gate.StatusOf(fault.TooMuchMemory)
	}
	return err
}

func (c textConn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, o ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return c.ClientConnInterface.NewStream(ctx, desc, method, append(o, c.limit)...)
}
