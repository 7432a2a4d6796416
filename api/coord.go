package api

import (
	"context"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/api/internal/gate"
	"github.com/kvorum/kvorum/internal/base/host"
	"github.com/kvorum/kvorum/internal/client/coord"
	"github.com/kvorum/kvorum/internal/serve/dnsserver"
)

// host returns this member as the host of coordination modules.
func (a *API) host() coord.Host {
	return coord.Host{
		Store:   coord.NewStore(coord.WithToken(&a.inside, gate.OwnToken())),
		Metrics: a.options.Metrics,
		Logger:  a.options.Logger,

		MemoryBytes: host.Memory(),
		HasKeys: func(prefix string) bool {
			keys := &pb.RangeRequest{Key: []byte(prefix), RangeEnd: []byte(coord.PrefixEnd(prefix)), CountOnly: true}
			answer, err := a.backend.View().Range(keys)
			return err == nil && answer.Count > 0
		},
	}
}

// DNSSource returns the services for a DNS server. They are followed while Run runs.
func (a *API) DNSSource() dnsserver.Source {
	if a.backend.Status().Replica {
		return freshServices{a.modules.Services, a.backend}
	}
	return a.modules.Services
}

// insideConn is the connection to the member's own gRPC services, which exists only once HTTP has been called.
type insideConn struct {
	conn atomic.Pointer[grpc.ClientConnInterface]
}

var errStarting = status.Error(codes.Unavailable, "kvorum: the member is starting")

func (c *insideConn) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	if conn := c.conn.Load(); conn != nil {
		return (*conn).Invoke(ctx, method, in, out, o...)
	}
	return errStarting
}

func (c *insideConn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, o ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if conn := c.conn.Load(); conn != nil {
		return (*conn).NewStream(ctx, desc, method, o...)
	}
	return nil, errStarting
}
