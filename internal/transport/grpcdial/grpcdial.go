// Package grpcdial makes gRPC clients connect through package resolve.
package grpcdial

import (
	"context"
	"net"
	"strings"

	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/system/resolve"
)

// Option returns the option for a client that has no other connections.
func Option() grpc.DialOption {
	return grpc.WithContextDialer(Func(resolve.NewDialer(context.Background())))
}

// Func returns a function for grpc.WithContextDialer. It honors HTTPS_PROXY, as gRPC's own dialer does.
func Func(d *resolve.Dialer) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, address string) (net.Conn, error) {
		if path, ok := strings.CutPrefix(address, "unix:"); ok {
			return d.Dial(ctx, resolve.Direct, "unix", strings.TrimPrefix(path, "//"), 0)
		}
		return d.Dial(ctx, resolve.Proxied, "tcp", address, 0)
	}
}
