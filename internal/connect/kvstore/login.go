package kvstore

import (
	"context"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/callwire"
)

// Login is the token source of a program with a password, for gRPC and HTTP alike. While the password is rejected, it logs
// in at growing intervals, and returns that rejection in between. It is safe for concurrent use.
type Login struct {
	user, password string
	token          atomic.Pointer[string] // nil until the next login; "" while authentication is disabled

	lock    chan struct{} // capacity 1: held during a login, so that concurrent requests share it
	backoff loginBackoff  // protected by lock
}

// NewLogin returns a Login without a token.
func NewLogin(user, password string) *Login {
	return &Login{user: user, password: password, lock: make(chan struct{}, 1)}
}

// Token returns the current token. If there is none, it obtains one from authenticate.
func (l *Login) Token(
	ctx context.Context, authenticate func(ctx context.Context, user, password string) (string, error),
) (string, error) {
	if token := l.token.Load(); token != nil {
		return *token, nil
	}
	select {
	case l.lock <- struct{}{}:
		defer func() { <-l.lock }()
	case <-ctx.Done():
		return "", ctx.Err()
	}
	if token := l.token.Load(); token != nil {
		return *token, nil
	}
	if err := l.backoff.admit(time.Now()); err != nil {
		return "", err
	}
	token, err := authenticate(ctx, l.user, l.password)
	if Is(err, rpctypes.ErrAuthNotEnabled) {
		err = nil
	}
	l.backoff.record(time.Now(), err)
	if err == nil {
		l.token.Store(&token)
	}
	return token, err
}

// Forget discards a rejected token, unless another request has already replaced it.
func (l *Login) Forget(token string) {
	if current := l.token.Load(); current != nil && *current == token {
		l.token.CompareAndSwap(current, nil)
	}
}

// WithPassword returns a connection that logs in as a user, and again whenever its token has expired.
func WithPassword(conn grpc.ClientConnInterface, user, password string) grpc.ClientConnInterface {
	return NewLogin(user, password).over(conn)
}

func (l *Login) over(conn grpc.ClientConnInterface) grpc.ClientConnInterface {
	return WithTokens(conn, ownTokens{l, conn})
}

// ownTokens is the TokenSource of a Login that authenticates over gRPC.
type ownTokens struct {
	*Login
	conn grpc.ClientConnInterface
}

func (t ownTokens) Current(ctx context.Context) (string, error) {
	return t.Token(ctx, func(ctx context.Context, user, password string) (string, error) {
		response, err := pb.NewAuthClient(t.conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: user, Password: password})
		return response.GetToken(), err
	})
}

func (ownTokens) Attach(ctx context.Context, token string) context.Context {
	if token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token) // etcd's proxy forwards no other field
}

// DialOptions make all calls of a new connection behave like those of WithPassword.
func (l *Login) DialOptions() []grpc.DialOption {
	return []grpc.DialOption{grpc.WithChainUnaryInterceptor(l.invoke), grpc.WithChainStreamInterceptor(l.newStream)}
}

func (l *Login) invoke(
	ctx context.Context, method string, in, out any, conn *grpc.ClientConn, next grpc.UnaryInvoker, o ...grpc.CallOption,
) error {
	if method == pb.Auth_Authenticate_FullMethodName || method == healthpb.Health_Check_FullMethodName {
		return next(ctx, method, in, out, conn, o...)
	}
	return l.over(intercepted{conn: conn, invoke: next}).Invoke(ctx, method, in, out, o...)
}

func (l *Login) newStream(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, next grpc.Streamer, o ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if method == callwire.Path { // each of its calls has a token
		return next(ctx, desc, conn, method, o...)
	}
	return l.over(intercepted{conn: conn, open: next}).NewStream(ctx, desc, method, o...)
}

// intercepted passes a call on to the next interceptor. A login is a new call, and passes through all of them.
type intercepted struct {
	conn   *grpc.ClientConn
	invoke grpc.UnaryInvoker
	open   grpc.Streamer
}

func (c intercepted) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	if method == pb.Auth_Authenticate_FullMethodName {
		return c.conn.Invoke(ctx, method, in, out, grpc.WaitForReady(true))
	}
	return c.invoke(ctx, method, in, out, c.conn, o...)
}

func (c intercepted) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, o ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return c.open(ctx, desc, c.conn, method, o...)
}
