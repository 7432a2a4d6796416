package tlsfiles

import (
	"context"
	"net"
	"slices"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
)

// NewClient is clientv3.New for a client that reconnects with the current contents of its files.
func NewClient(cfg clientv3.Config) (*clientv3.Client, error) {
	o := optionOf(cfg)
	// The library decides by the first endpoint whether to use TLS.
	if o == nil || len(cfg.Endpoints) == 0 || strings.HasPrefix(strings.ToLower(cfg.Endpoints[0]), "http://") {
		return clientv3.New(cfg)
	}
	cfg.TLS = o.current()
	reload := grpc.WithTransportCredentials(reloading{credentials.NewTLS(cfg.TLS), o})
	cfg.DialOptions = slices.Concat([]grpc.DialOption{reload}, cfg.DialOptions)
	c, err := clientv3.New(cfg)
	// The library keeps this slice for Client.Dial, where the option would force TLS on an http:// endpoint.
	cfg.DialOptions[0] = grpc.EmptyDialOption{}
	return c, err
}

// reloading is gRPC's TLS with a new configuration for each handshake.
type reloading struct {
	credentials.TransportCredentials
	option *option
}

func (r reloading) ClientHandshake(ctx context.Context, name string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return credentials.NewTLS(r.option.current()).ClientHandshake(ctx, name, conn)
}

func (r reloading) Clone() credentials.TransportCredentials {
	return reloading{r.TransportCredentials.Clone(), r.option}
}
