package cli

import (
	"context"
	"errors"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/client/coord"
)

// dialLazily returns a store that connects and logs in at its first call, and again whenever its token is rejected.
// The caller closes the client.
func dialLazily(cfg clientv3.Config) (*clientv3.Client, coord.Store, error) {
	user, password := cfg.Username, cfg.Password
	cfg.Username, cfg.Password = "", "" // with a user, the client library would wait for its own login
	if user != "" {
		cfg.DialOptions = append(slices.Clip(cfg.DialOptions), grpc.WithChainUnaryInterceptor(hideRejection))
	}
	c, err := clientv3.New(cfg)
	if err != nil {
		return nil, coord.Store{}, err
	}
	store := storeOf(c.ActiveConnection())
	if user != "" {
		store = storeOf(coord.WithPassword(revealRejection{store.Conn}, user, password))
	}
	return c, store, nil
}

// A hiddenRejection carries the rejection of a token past the client library. The library has no password to log in
// with, so it would repeat the call a hundred times with the same token, which can outlast the call's deadline.
type hiddenRejection struct{ cause error }

func (hiddenRejection) Error() string { return "the token was rejected" }

// hideRejection runs within the library's loop of retries.
func hideRejection(
	ctx context.Context, method string, in, out any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption,
) error {
	err := invoke(ctx, method, in, out, conn, o...)
	if coord.NeedsLogin(err) {
		return hiddenRejection{err}
	}
	return err
}

// revealRejection is a connection that undoes hideRejection.
type revealRejection struct{ grpc.ClientConnInterface }

func (c revealRejection) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	err := c.ClientConnInterface.Invoke(ctx, method, in, out, o...)
	if hidden, ok := errors.AsType[hiddenRejection](err); ok {
		return hidden.cause
	}
	return err
}
