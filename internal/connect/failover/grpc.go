package failover

import (
	"context"
	"errors"
	"reflect"
	"strconv"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/connect/callstream"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// DialOptions make a gRPC connection send its calls through the pool. Its resolver must report the pool's addresses.
func (p *Pool) DialOptions(connectTimeout time.Duration) []grpc.DialOption {
	options := []grpc.DialOption{
		grpc.WithDisableServiceConfig(), // the service config of etcd's client selects round robin
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"` + balancerName + `": {}}]}`),
		grpc.WithNoProxy(), // gRPC would replace the addresses with that of the proxy
		grpc.WithChainUnaryInterceptor(p.invoke),
		grpc.WithChainStreamInterceptor(p.newStream),
		grpc.WithConnectParams(grpc.ConnectParams{ // by default, the delay grows to two minutes
			Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second},
			MinConnectTimeout: connectTimeout,
		}),
	}
	if p.options.Carry != CarryNever {
		options = append(options, callstream.DialOption())
	}
	return options
}

// A pin directs calls to one endpoint. The zero value lets the pool choose.
type pin struct {
	endpoint *Endpoint
	spare    *link // nil: the current link
}

type pinKey struct{}

// Pin returns a context whose gRPC calls go to one endpoint, without failover.
func Pin(ctx context.Context, e *Endpoint) context.Context {
	return context.WithValue(ctx, pinKey{}, pin{endpoint: e})
}

type uncertainKey struct{}

// TrackUncertain returns a context, and a function that reports whether a write with that context has failed although it
// may have been executed. etcd's client library hides that when it repeats the write.
func TrackUncertain(ctx context.Context) (_ context.Context, uncertain func() bool) {
	seen := new(atomic.Bool)
	return context.WithValue(ctx, uncertainKey{}, seen), seen.Load
}

type repetitionsKey struct{}

// TrackRepetitions returns a context, and a function that reports whether the pool has repeated a write with that context while an
// earlier attempt had no outcome. If the caller then learns of a refusal that the cluster does not record, the other attempt may still
// take effect.
func TrackRepetitions(ctx context.Context) (_ context.Context, wasRepeated func() bool) {
	seen := new(atomic.Bool)
	return context.WithValue(ctx, repetitionsKey{}, seen), seen.Load
}

func noteRepetition(ctx context.Context) {
	if seen, ok := ctx.Value(repetitionsKey{}).(*atomic.Bool); ok {
		seen.Store(true)
	}
}

// request is the arguments of a unary call.
type request struct {
	method  string
	in, out any
	conn    *grpc.ClientConn
	invoke  grpc.UnaryInvoker
	options []grpc.CallOption
}

// slowLinkRate is the number of bytes a second that a working connection is assumed to carry at least.
const slowLinkRate = 256 << 10

// uploadTime returns how long the request may take to reach a member.
func (r *request) uploadTime() time.Duration {
	size := 0
	if m, ok := r.in.(proto.Message); ok {
		size = proto.Size(m)
	} else if encoded := reflect.ValueOf(r.in); encoded.Kind() == reflect.Slice { // from the proxy
		size = encoded.Len()
	}
	return time.Duration(size) * time.Second / slowLinkRate
}

func (p *Pool) invoke(
	ctx context.Context, method string, in, out any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption,
) (err error) {
	r, rule := &request{method, in, out, conn, invoke, o}, ruleOf(method, in)
	if err := p.awaitCluster(ctx, conn, rule != repeats && !listsAlarms(in)); err != nil {
		return err
	}
	switch rule {
	case takesID:
		err = p.OutlastCutover(ctx, func() error { return p.write(ctx, r) })
	case repeats:
		_, _, err = p.deliver(ctx, attemptSpec{request: r, awaits: aRead})
	case claims:
		err = p.OutlastCutover(ctx, func() error {
			_, _, err := p.deliver(ctx, attemptSpec{request: r, awaits: anEvent})
			return err
		})
	case commits:
		err = p.OutlastCutover(ctx, func() error { return p.executeOnce(ctx, r) })
	default:
		err = p.executeOnce(ctx, r)
	}
	if err == nil {
		return nil
	}
	if end, ok := ctx.Deadline(); ok && !time.Now().Before(end) {
		<-ctx.Done() // the server has noticed the deadline first
	}
	if rule == repeats || conn.GetState() == connectivity.Shutdown {
		return err
	}
	// etcd's client library repeats even a write after these codes, unless its context has ended.
	if code := status.Code(err); (code == codes.Canceled || code == codes.DeadlineExceeded) && ctx.Err() == nil {
		err = statusOf(fault.TimeoutConnectionLost)
	}
	if seen, ok := ctx.Value(uncertainKey{}).(*atomic.Bool); ok && isUncertain(err) {
		seen.Store(true)
	}
	return err
}

// executeOnce sends a call that moves only if a member has rejected it.
func (p *Pool) executeOnce(ctx context.Context, r *request) error {
	_, _, err := p.deliver(ctx, attemptSpec{request: r, awaits: aCommit, unconfirmed: p.unconfirmed(ctx, 0)})
	return err
}

// deliver makes attempts for as long as decide says that the call moves. It returns the last one, and what follows it.
func (p *Pool) deliver(ctx context.Context, next attemptSpec) (*call, action, error) {
	next.conn = next.request.conn
	series := newSeries(next.request.method)
	for attempts := 0; ; attempts++ {
		p.awaitMember(ctx)
		mayMove, hasNext := p.prospects(ctx, &next)
		// If no other member could take the call, this one should wait for an election, and name the cause of a failure.
		libraryRetries := !p.options.Proxy && len(p.Endpoints()) > 1
		c := p.newCall(metadata.AppendToOutgoingContext(ctx, extension.HandBackHeader, strconv.FormatBool(hasNext || libraryRetries)), next, mayMove)
		err := p.send(c)
		e := c.endpoint
		if errors.Is(err, errForeign) && p.rejectedAsForeign(ctx, c, attempts) {
			continue
		}
		if c.pin.endpoint != nil {
			if errors.Is(err, ErrLearner) && !p.options.Proxy {
				err = errLearnerUnavailable
			}
			return c, report, err
		}
		if e == nil && !c.repeatsWrite() {
			p.holdUnrouted(ctx, err)
		}
		if errors.Is(err, errForeign) || (p.options.Proxy && e == nil && status.Code(err) == codes.Unavailable) {
			err = ErrUnavailable // callers know that this one was not executed
		}
		// Without an endpoint, the call has used a side connection, or has found no connection.
		then := series.decide(ctx, p, err, facts{repeatable: c.awaits != aCommit, recorded: c.recorded, hasNext: hasNext && e != nil})
		if then != move {
			return c, then, err
		}
		next.tried = append(next.tried, e)
		if next.awaits == anEvent {
			ctx = metadata.AppendToOutgoingContext(ctx, extension.RepetitionHeader, "1")
		}
	}
}

// holdUnrouted follows an attempt that has found no endpoint. It pauses if only excluded ones are connected, since the next
// check of a proxy may admit them.
func (p *Pool) holdUnrouted(ctx context.Context, err error) {
	if p.options.Proxy && errors.Is(err, ErrUnavailable) {
		holdRejected(ctx)
	}
}

// causeOf replaces the error of an attempt that the pool has abandoned.
func causeOf(attempt context.Context, err error) error {
	if err != nil && context.Cause(attempt) == ErrAbandoned {
		return ErrAbandoned
	}
	return err
}
