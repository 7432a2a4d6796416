package folders

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/protocol/extension"
)

// checkNoNamespace returns an error unless the endpoint shows that it adds no prefix to keys. Either its health check shows that it is
// not a proxy, or it passes a route of the history to a member, which a proxy with a namespace refuses with status 403.
func checkNoNamespace(ctx context.Context, s *cli.Session) error {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	var trailer metadata.MD
	_, err := healthpb.NewHealthClient(s.Store.Conn).Check(ctx, new(healthpb.HealthCheckRequest), grpc.Trailer(&trailer))
	if err != nil || trailer[extension.ProxyTrailer] == nil {
		return err
	}

	// The member may reject the request, for example because it is etcd. Via distinguishes that from the response of a load balancer.
	// In a chain of proxies, the first one also adds Via if the next one refuses the request or is unavailable.
	_, err = s.Request(ctx, apiclient.Request{Path: "revision", Query: url.Values{"at": {"1s"}}}, new(apiclient.Moment))
	if e, ok := errors.AsType[*apiclient.Error](err); ok && e.Status != http.StatusForbidden && e.Status < http.StatusInternalServerError {
		if strings.Contains(strings.Join(e.Header.Values("Via"), ","), route.ProxyVia) {
			return nil
		}
	}
	return err
}
