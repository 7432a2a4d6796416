package failover

import (
	"context"
	"errors"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/rpc"
)

// DialOptions make a gRPC connection send its calls through the pool. Its resolver must report the pool's addresses.
func (p *Pool) DialOptions(connectTimeout time.Duration) []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithDisableServiceConfig(), // the service config of etcd's client selects round robin
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"` + balancerName + `": {}}]}`),
		grpc.WithChainUnaryInterceptor(p.invoke),
		grpc.WithChainStreamInterceptor(p.newStream),
		grpc.WithConnectParams(grpc.ConnectParams{ // by default, the delay grows to two minutes
			Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second},
			MinConnectTimeout: connectTimeout,
		}),
	}
}

type pinKey struct{}

// Pin returns a context whose gRPC calls go to one endpoint, without failover.
func Pin(ctx context.Context, e *Endpoint) context.Context {
	return context.WithValue(ctx, pinKey{}, e)
}

func (p *Pool) newCall(ctx context.Context, c call) (context.Context, *call) {
	c.pool = p
	c.pinned, _ = ctx.Value(pinKey{}).(*Endpoint)
	return context.WithValue(ctx, callKey{}, &c), &c
}

// A sender makes one attempt of a unary call.
type sender func(context.Context) error

func (p *Pool) invoke(
	ctx context.Context, method string, in, out any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption,
) error {
	send := func(ctx context.Context) error { return invoke(ctx, method, in, out, conn, o...) }
	writes := !Repeatable(method, in)
	if writes && takesID[method] {
		return p.write(ctx, send)
	}
	c := call{write: writes}
	if writes {
		c.avoid = p.unconfirmed(ctx, 0)
	}
	_, err := p.deliver(ctx, c, send)
	return err
}

// deliver tries one endpoint after the other while a call is handed back, or a read loses its endpoint (F1). It returns
// the last attempt.
func (p *Pool) deliver(ctx context.Context, next call, send sender) (*call, error) {
	for {
		attempt, c := p.newCall(ctx, next)
		candidates, all := p.candidates(c.tried)
		mayMove := c.pinned == nil && all > 1 && len(c.tried) < all
		hasNext := mayMove && candidates > 1
		// If no other member could take the call, this one should wait for an election, and name the cause of a failure.
		libraryRetries := !p.options.Proxy && all > 1
		attempt = metadata.AppendToOutgoingContext(attempt, rpc.HandBack, strconv.FormatBool(hasNext || libraryRetries))
		mayRepeat := !c.write || c.history != 0
		if mayMove && mayRepeat {
			attempt, c.abandon = context.WithCancelCause(attempt)
		}
		err := causeOf(attempt, send(attempt))
		e := p.finish(c, err)
		if c.abandon != nil {
			c.abandon(nil)
		}
		handedBack := hasNext && e != nil && (errors.Is(err, ErrUnavailable) || errors.Is(err, ErrLearner))
		abandoned := err == ErrAbandoned
		disconnected := hasNext && e != nil && status.Code(err) == codes.Unavailable && !isFault(err, fault.All...)
		lostEndpoint := abandoned || disconnected
		readMoves := lostEndpoint && !c.write && ctx.Err() == nil // a caller may cancel ctx with the error of its stream
		if !handedBack && !readMoves {
			return c, err
		}
		next.tried = append(next.tried, e)
	}
}

// causeOf replaces the error of an attempt that the pool has abandoned.
func causeOf(attempt context.Context, err error) error {
	if err != nil && context.Cause(attempt) == ErrAbandoned {
		return ErrAbandoned
	}
	return err
}

// newStream opens a stream. One that its caller can resume ends with ErrAbandoned if its endpoint fails.
func (p *Pool) newStream(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, o ...grpc.CallOption,
) (grpc.ClientStream, error) {
	ctx, c := p.newCall(ctx, call{})
	ctx, cancel := context.WithCancelCause(ctx)
	if resumable[method] {
		c.abandon = cancel
	}
	finish := func(error) {
		p.finish(c, context.Canceled) // the deadline of a stream says nothing about its endpoint
		cancel(nil)
	}
	inner, err := open(ctx, desc, conn, method, append(o[:len(o):len(o)], grpc.OnFinish(finish))...)
	if err != nil {
		finish(err)
		return nil, causeOf(ctx, err)
	}
	return &stream{inner, ctx, c}, nil
}

type stream struct {
	grpc.ClientStream
	ctx  context.Context
	call *call
}

func (s *stream) RecvMsg(m any) error {
	if err := s.ClientStream.RecvMsg(m); err != nil {
		if errors.Is(err, ErrLearner) && s.leaveLearner() {
			return status.Error(codes.Unavailable, fault.LearnerUnsupported.Text) // callers resume after this code
		}
		return causeOf(s.ctx, err)
	}
	s.call.pool.mu.Lock()
	defer s.call.pool.mu.Unlock()
	if e := s.call.endpoint; e != nil {
		e.heard = time.Now()
	}
	return nil
}

// leaveLearner makes later calls avoid the endpoint of the stream, and reports whether it can resume at another one.
func (s *stream) leaveLearner() bool {
	c, p := s.call, s.call.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.endpoint == nil || c.abandon == nil || !p.probesLocked() {
		return false
	}
	c.endpoint.failing = true
	return true
}

// EndpointOf returns the endpoint that a pool has chosen for a stream, or nil.
func EndpointOf(s grpc.ClientStream) *Endpoint {
	c, ok := s.Context().Value(callKey{}).(*call)
	if !ok {
		return nil
	}
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	return c.endpoint
}
