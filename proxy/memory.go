package proxy

import (
	"cmp"
	"context"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/base/host"
	"github.com/kvorum/kvorum/internal/format/responselimit"
	"github.com/kvorum/kvorum/proxy/internal/upstream"
)

// A proxy holds each response whole, so it divides its memory.
const (
	responsePercent = 60 // the share of one response, unless Options.RequestMemory is set
	heldPart        = 4  // for requests, watchers and unread responses of all clients, unless Options.ClientMemory is set
	largePart       = 64 // a larger range waits for the others
)

// textLimit returns the limit for a response that is converted to JSON, which takes more memory.
func textLimit(limit responselimit.Limit) responselimit.Limit { return limit / 3 * 2 }

// heldBytesMax returns the memory for the requests, watchers and unread responses of all clients.
func heldBytesMax(memory int64, o Options) int {
	return int(min(cmp.Or(o.ClientMemory, min(memory/heldPart, 1<<30)), math.MaxInt))
}

// members makes the calls of clients, within the proxy's memory.
type members struct {
	*upstream.Upstream
	limit           responselimit.Limit
	receiveBytesMax int           // the operator's limit
	largeBytes      int           // of a range
	large           chan struct{} // holds a value while a large range is received
}

func newMembers(up *upstream.Upstream, memory int64, o Options) members {
	limit := cmp.Or(o.RequestMemory, host.HardMemory()/100*responsePercent)
	return members{
		Upstream: up, limit: responselimit.Limit(limit), receiveBytesMax: o.ReceiveBytesMax,
		largeBytes: int(min(memory/largePart, 1<<30)), large: make(chan struct{}, 1),
	}
}

// Invoke calls a member. The size of a response is unknown until it arrives, so a range is first tried with a small
// limit, and repeated in its turn if it is large.
func (m members) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	most := m.limit.MessageBytes()
	if m.receiveBytesMax > 0 {
		most = min(most, m.receiveBytesMax)
	}
	if method == pb.KV_Range_FullMethodName && m.largeBytes < most {
		err := m.Upstream.Invoke(ctx, method, in, out, append(o, grpc.MaxCallRecvMsgSize(m.largeBytes))...)
		if err == nil || !responselimit.Exceeded(err, m.largeBytes) {
			return err
		}
		select {
		case m.large <- struct{}{}:
			defer func() { <-m.large }()
		case <-ctx.Done():
			return status.FromContextError(ctx.Err()).Err()
		}
	}
	return m.limit.Explain(method, m.Upstream.Invoke(ctx, method, in, out, append(o, grpc.MaxCallRecvMsgSize(most))...))
}

// outgoing returns the context of a call to a member.
func (m members) outgoing(ctx context.Context) context.Context {
	headers := forwardMetadata(ctx)
	m.limit.Set(headers)
	return metadata.NewOutgoingContext(ctx, headers)
}
