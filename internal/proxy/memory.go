package proxy

import (
	"cmp"
	"context"
	"math"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/proxy/upstream"
	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/transport/responselimit"
)

// memoryLimits returns the default limits of this host, overridden by the options.
func memoryLimits(o Options) host.ProxyLimits {
	limits := host.LimitsOfProxy()
	limits.Clients = min(cmp.Or(o.ClientMemory, limits.Clients), math.MaxInt)
	limits.OneResponse = cmp.Or(o.RequestMemory, limits.OneResponse)
	return limits
}

// textLimit returns the limit for a response that is converted to JSON, which takes more memory.
func textLimit(limit responselimit.Limit) responselimit.Limit { return limit / 3 * 2 }

// members makes the calls of clients, within the proxy's memory.
type members struct {
	*upstream.Upstream
	memory          host.ProxyLimits
	limit           responselimit.Limit
	receiveBytesMax int                 // the operator's limit
	large           *semaphore.Weighted // counts the bytes of large ranges
}

func newMembers(up *upstream.Upstream, memory host.ProxyLimits, o Options) members {
	return members{
		Upstream: up, memory: memory, limit: responselimit.Limit(memory.OneResponse), receiveBytesMax: o.ReceiveBytesMax,
		large: semaphore.NewWeighted(memory.LargeRanges),
	}
}

// Invoke calls a member. Ranges use invokeRange instead.
func (m members) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	o = append(o, grpc.MaxCallRecvMsgSize(m.messageBytes()))
	return m.limit.Explain(method, m.Upstream.Invoke(ctx, method, in, out, o...))
}

func (m members) messageBytes() int {
	if m.receiveBytesMax > 0 {
		return min(m.limit.MessageBytes(), m.receiveBytesMax)
	}
	return m.limit.MessageBytes()
}

// invokeRange reads a range. Its size is unknown until the response begins, so it is first tried with a small limit. A
// large range is repeated once there is memory for it. Only then is release not nil, and the caller must call it when
// it no longer holds the response.
func (m members) invokeRange(ctx context.Context, in, out any, o ...grpc.CallOption) (release func(), err error) {
	const method = pb.KV_Range_FullMethodName
	small := int(m.memory.LargeRange)
	if small >= m.messageBytes() {
		return nil, m.Invoke(ctx, method, in, out, o...)
	}
	err = m.Upstream.Invoke(ctx, method, in, out, append(o, grpc.MaxCallRecvMsgSize(small))...)
	if err == nil || !responselimit.Exceeded(err, small) {
		return nil, err
	}
	bytes := min(responselimit.ExceededSize(err), m.memory.LargeRanges)
	if err := m.large.Acquire(ctx, bytes); err != nil {
		return nil, status.FromContextError(err).Err()
	}
	release = sync.OnceFunc(func() { m.large.Release(bytes) })
	if err := m.Invoke(ctx, method, in, out, o...); err != nil {
		release()
		return nil, err
	}
	return release, nil
}

// outgoing returns the context of a call to a member.
func (m members) outgoing(ctx context.Context) context.Context {
	headers := forwardMetadata(ctx)
	m.limit.Set(headers)
	return metadata.NewOutgoingContext(ctx, headers)
}
