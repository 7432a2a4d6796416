package resolve

import (
	"context"
	"net"
	"time"
)

// A Network connects as net.Dialer.DialContext does.
type Network func(ctx context.Context, network, address string) (net.Conn, error)

type networkKey struct{}

// WithNetwork returns a context whose Dialer connects through n instead of the operating system. Tests pass it to
// client.New, as Config.Context, and to proxy.Run.
func WithNetwork(ctx context.Context, n Network) context.Context {
	return context.WithValue(ctx, networkKey{}, n)
}

// Dialer opens all connections of one client or proxy to its cluster, for gRPC and HTTP.
type Dialer struct {
	network Network // nil: the operating system
}

// NewDialer returns the Dialer for the network of a context.
func NewDialer(ctx context.Context) *Dialer {
	n, _ := ctx.Value(networkKey{}).(Network)
	return &Dialer{network: n}
}

// Dial connects to an address. The timeout applies to each IP address of its host; 0 means none.
func (d *Dialer) Dial(ctx context.Context, network, address string, timeout time.Duration) (net.Conn, error) {
	if d.network == nil {
		return DialTimeout(ctx, network, address, timeout)
	}
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	return d.network(ctx, network, address)
}
