// Package grpcdial makes gRPC clients connect through package resolve.
package grpcdial

import (
	"context"
	"net"
	"os"
	"strings"

	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/base/resolve"
)

// Option returns the option for a client. It has no effect if an HTTP proxy is configured, which only gRPC's own
// dialer uses.
func Option() grpc.DialOption { return With(new(resolve.Dialer)) }

// With is Option with a dialer that the client also uses for other protocols.
func With(d *resolve.Dialer) grpc.DialOption {
	if os.Getenv("HTTPS_PROXY") != "" || os.Getenv("https_proxy") != "" {
		return grpc.EmptyDialOption{}
	}
	return grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		if path, ok := strings.CutPrefix(address, "unix:"); ok {
			return d.Dial(ctx, "unix", strings.TrimPrefix(path, "//"), 0)
		}
		return d.Dial(ctx, "tcp", address, 0)
	})
}
