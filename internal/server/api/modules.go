package api

import (
	"cmp"
	"context"
	"net/http"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/feature/services/dnsserver"
	"github.com/kvorum/kvorum/internal/frontend/gateway"
	"github.com/kvorum/kvorum/internal/frontend/openapi"
	"github.com/kvorum/kvorum/internal/frontend/router"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/api/httpapi"
	"github.com/kvorum/kvorum/internal/system/host"
)

// host returns this member as the host of coordination modules.
func (a *API) host() route.Host {
	return route.Host{
		Store:   kvstore.NewStore(router.WithToken(&a.inside, gate.OwnToken())),
		Metrics: a.options.Metrics,
		Logger:  a.options.Logger,

		MemoryBytes:      host.Memory(),
		RequestBytesMax:  int(a.gate.Requests().MaxRequestBytes),
		ConsulDatacenter: a.gate.Requests().ConsulDatacenter,
		HasKeys: func(prefix string) bool {
			found, _ := httpapi.HasKeys(a.backend.View(), prefix) // a module asks again
			return found
		},
	}
}

// routes returns the handler of /api/v1 and of Consul's routes.
func (a *API) routes(conn grpc.ClientConnInterface) http.Handler {
	served := router.Router{
		Conn:   conn,
		Routes: openapi.WithDescription(append(a.modules.Routes(), a.console.Routes()...)),
		Admit: func(r *http.Request, row *route.Route) error {
			return cmp.Or(a.admitUnlessStale(row), a.console.AdmitConsole(r, row.OnlyReads()))
		},
		UrgentFailed: a.calls.RenewalFailed,
	}
	return a.console.Session(served.Handler())
}

// rejectForeign rejects the requests that are meant for another cluster.
func (a *API) rejectForeign(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		expected := r.Header.Get(extension.ClusterHeader)
		check := func() error { return extension.CheckCluster(expected, a.backend.View().Lineage.ID) }
		if check() != nil {
			_ = a.gate.Admission.AwaitRecovery(r.Context(), false) // the history ID may be in the log that it is replaying
		}
		if err := check(); err != nil {
			w.Header().Set(extension.ClusterHeader, expected)
			router.WriteError(w, gate.StatusOf(err))
			return
		}
		next.ServeHTTP(w, r)
	})
}

// gatewayForConsole returns a handler that also lets the console use the JSON gateway.
func (a *API) gatewayForConsole(next http.Handler) http.Handler {
	return a.console.Session(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := a.console.AdmitConsole(r, gateway.ConsoleReads(r.URL.Path)); err != nil {
			router.WriteError(w, err)
			return
		}
		next.ServeHTTP(w, r)
	}))
}

// DNSSource returns the services for a DNS server. They are followed while Run runs.
func (a *API) DNSSource() dnsserver.Source {
	if a.backend.Status().Replica || a.options.Follow != "" {
		return freshServices{a.modules.Services, a}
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
