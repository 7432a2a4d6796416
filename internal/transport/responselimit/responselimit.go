// Package responselimit protects a gRPC client that holds whole responses in memory, such as the JSON gateway or
// a proxy. The client states its limit in a header. A member estimates the response before it executes the request,
// so a write is not executed if the client could not receive its result (I11).
package responselimit

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// Limit is the memory that a client has for one response, in bytes.
type Limit int64

// None is the limit of a client that states none.
const None Limit = math.MaxInt64

// Parse returns the limit in a value of extension.ResponseMemoryHeader, or None if the value is empty or invalid.
func Parse(text string) Limit {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && n > 0 {
		return Limit(n)
	}
	return None
}

// Allows reports whether the client can receive, decode and encode again a response with a number of pairs and a
// total size.
func (l Limit) Allows(pairs int, bytes int64) bool {
	const copies, pairOverhead = 3, 200
	return copies*bytes+pairOverhead*int64(pairs) <= int64(l)
}

// MessageBytes is the size of the largest message that the client receives. It only matters for etcd, and
// when concurrent writes outdate an estimate, so it is higher than what Allows accepts.
func (l Limit) MessageBytes() int {
	const unestimated = 20 << 20 // members do not estimate smaller responses in all cases
	return int(min(max(l/2, unestimated), math.MaxInt32))
}

// Set adds the limit to the headers of a call, unless they have a lower one.
func (l Limit) Set(headers metadata.MD) {
	for _, text := range headers[extension.ResponseMemoryHeader] {
		l = min(l, Parse(text))
	}
	headers.Set(extension.ResponseMemoryHeader, strconv.FormatInt(int64(l), 10))
}

// tooLargeText is in gRPC's errors for a message above the limit of its sender or receiver. They have no type.
const tooLargeText = "message larger than max"

// MessageTooLarge reports whether err is gRPC's error for a request or response above the limit of either side.
func MessageTooLarge(err error) bool {
	s := status.Convert(err)
	return s.Code() == codes.ResourceExhausted && strings.Contains(s.Message(), tooLargeText)
}

// Exceeded reports whether err is gRPC's error for a response above a size. A server rejects a large request with the
// same text, but with its own size.
func Exceeded(err error, messageBytes int) bool {
	text := status.Convert(err).Message()
	return strings.Contains(text, "received "+tooLargeText) &&
		strings.HasSuffix(text, fmt.Sprintf(" %d)", messageBytes))
}

// ExceededSize returns the size of the response in an error for which Exceeded is true. If the error does not state
// it, the result is the largest possible size.
func ExceededSize(err error) (bytes int64) {
	_, sizes, _ := strings.Cut(status.Convert(err).Message(), tooLargeText)
	if _, err := fmt.Sscanf(sizes, " (%d vs.", &bytes); err != nil {
		return math.MaxInt32
	}
	return bytes
}

// Explain replaces gRPC's error for a response above MessageBytes, which looks like a rejection even for a write.
func (l Limit) Explain(method string, err error) error {
	if err == nil || !Exceeded(err, l.MessageBytes()) {
		return err
	}
	f := fault.TooMuchMemory
	switch method {
	case pb.KV_Put_FullMethodName, pb.KV_DeleteRange_FullMethodName, pb.KV_Txn_FullMethodName:
		f = fault.ResponseLost
	}
	return status.Error(codes.Code(f.Code), f.Text)
}

// Conn returns a connection whose unary calls have the limit, and whose streams have half of it.
func (l Limit) Conn(to grpc.ClientConnInterface) grpc.ClientConnInterface { return conn{to, l} }

type conn struct {
	to    grpc.ClientConnInterface
	limit Limit
}

func (c conn) prepare(ctx context.Context, o []grpc.CallOption) (context.Context, []grpc.CallOption) {
	headers, ok := metadata.FromOutgoingContext(ctx)
	if !ok {
		headers = metadata.MD{}
	}
	c.limit.Set(headers)
	return metadata.NewOutgoingContext(ctx, headers), append(o, grpc.MaxCallRecvMsgSize(c.limit.MessageBytes()))
}

func (c conn) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	ctx, o = c.prepare(ctx, o)
	return c.limit.Explain(method, c.to.Invoke(ctx, method, in, out, o...))
}

func (c conn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, o ...grpc.CallOption,
) (grpc.ClientStream, error) {
	c.limit /= 2 // an event of a watch is decoded into as many as three messages, but estimated as one pair
	ctx, o = c.prepare(ctx, o)
	return c.to.NewStream(ctx, desc, method, o...)
}
