package socket

import (
	"context"
	"net"
)

// A ListenFunc opens a listener as net.ListenConfig.Listen does.
type ListenFunc func(ctx context.Context, network, address string) (net.Listener, error)

type listenKey struct{}

// WithListen returns a context in which Listen calls listen instead of the operating system. Tests pass it to
// server.Run and proxy.Run.
func WithListen(ctx context.Context, listen ListenFunc) context.Context {
	return context.WithValue(ctx, listenKey{}, listen)
}

// Listen opens a listener in the network of a context. config applies only to that of the operating system.
func Listen(ctx context.Context, config net.ListenConfig, network, address string) (net.Listener, error) {
	listen, ok := ctx.Value(listenKey{}).(ListenFunc)
	if !ok {
		listen = config.Listen
	}
	return listen(ctx, network, address)
}
