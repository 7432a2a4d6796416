package proxy

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
)

// namesTimeout limits how long a scrape waits for the members. Without their response, it gets no names.
const namesTimeout = 2 * time.Second

// monitoringRoles are the roles that a member shows the names in its metrics.
var monitoringRoles = []string{"root", "system:monitor", "system:backup"}

// maySeeNames returns a function that reports whether the metrics for a request on the client port may name locks and
// queues. A caller without credentials does not count as the user of the proxy's certificate.
func maySeeNames(members http.RoundTripper, inside grpc.ClientConnInterface) func(*http.Request) bool {
	return func(r *http.Request) bool {
		ctx, cancel := context.WithTimeout(r.Context(), namesTimeout)
		defer cancel()
		if credentials := r.Header.Get("Authorization"); credentials != "" && hasMonitoringRole(ctx, members, credentials) {
			return true
		}
		status, err := pb.NewAuthClient(inside).AuthStatus(ctx, &pb.AuthStatusRequest{})
		return err == nil && !status.Enabled
	}
}

func hasMonitoringRole(ctx context.Context, members http.RoundTripper, credentials string) bool {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://member/api/v1/session", nil)
	if err != nil {
		return false
	}
	request.Header.Set("Authorization", credentials)
	response, err := members.RoundTrip(request)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	var session apiclient.Session
	return json.NewDecoder(response.Body).Decode(&session) == nil &&
		slices.ContainsFunc(session.Roles, func(role string) bool { return slices.Contains(monitoringRoles, role) })
}
