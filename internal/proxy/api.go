package proxy

import (
	"net/http"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/frontend/modules"
	"github.com/kvorum/kvorum/internal/frontend/openapi"
	"github.com/kvorum/kvorum/internal/frontend/router"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/proxy/namespace"
	"github.com/kvorum/kvorum/internal/proxy/upstream"
	"github.com/kvorum/kvorum/internal/system/host"
)

// newModules returns the coordination modules of a proxy.
func newModules(o Options, inside grpc.ClientConnInterface, metrics *metric.Registry) *modules.Set {
	if o.ServicesUser != "" {
		inside = kvstore.WithPassword(inside, o.ServicesUser, o.ServicesPassword)
	}
	return modules.New(route.Host{
		Store: kvstore.NewStore(inside), Namespace: o.Namespace, MemoryBytes: host.Memory(),
		RequestBytesMax: o.SendBytesMax, Metrics: metrics, Logger: o.Logger, ConsulDatacenter: o.ConsulDatacenter,
	})
}

// keylessPaths are the routes of members whose responses contain no keys, so a proxy with a namespace forwards them.
var keylessPaths = []string{kvstore.Prefix + "session", kvstore.Prefix + "password", kvstore.Prefix + "cluster", openapi.Path}

// apiHandler serves /api/v1. The coordination modules call the proxy's own gRPC services, which apply the
// namespace. A member answers all other routes.
func apiHandler(
	up *upstream.Upstream, inside grpc.ClientConnInterface, own []route.Route, ns namespace.Prefix,
) http.Handler {
	member := up.HTTP()
	forward := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.URL.Path, kvstore.Prefix) {
			http.NotFound(w, r)
			return
		}
		if ns != "" && !slices.Contains(keylessPaths, r.URL.Path) {
			router.WriteError(w, kvstore.Errorf(http.StatusForbidden,
				"a proxy with --namespace does not serve this path, because the response could contain other keys"))
			return
		}
		w.Header().Add("Via", route.ProxyVia)
		member.ServeHTTP(w, r)
	})
	routes := router.Router{Conn: inside, Routes: own, Namespace: string(ns), Others: forward}.Handler()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(router.ConsoleHeader) != "" && r.Header.Get("Cookie") != "" {
			// The name of the cookie contains the cluster's ID, which this call returns without a login. It has
			// a prefix if the proxy reaches the members with TLS.
			status, err := pb.NewAuthClient(inside).AuthStatus(r.Context(), &pb.AuthStatusRequest{})
			if err != nil {
				router.WriteError(w, err)
				return
			}
			for _, secure := range []bool{true, false} {
				r = router.WithCookie(r, router.CookieName(status.Header.GetClusterId(), secure))
			}
		}
		routes.ServeHTTP(w, r)
	})
}
