package gate

import (
	"context"
	"net/http"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/followpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// CheckCopied returns an error while this member belongs to a standby whose first copy is incomplete. Such a cluster may
// lack the source's users, and would then permit everything. So it serves only diagnostics.
func (a *Admission) CheckCopied() error { return state.CheckCopied(a.backend.View(), a.follow) }

// servedBeforeCopy contains what an operator needs to see the progress of the copy, besides the diagnostic methods.
var servedBeforeCopy = map[string]bool{
	followpb.Follow_Status_FullMethodName:      true,
	pb.Auth_Authenticate_FullMethodName:        true,
	grpc_health_v1.Health_Check_FullMethodName: true,
	grpc_health_v1.Health_List_FullMethodName:  true,
	grpc_health_v1.Health_Watch_FullMethodName: true,
}

// checkCopied is CheckCopied for a call. request is nil for a stream.
func (m *Method) checkCopied(request any) error {
	err := m.calls.gate.Admission.CheckCopied()
	if err == nil || m.diagnostic || servedBeforeCopy[m.name] {
		return nil
	}
	if r, ok := request.(*pb.AlarmRequest); ok && r.Action == pb.AlarmRequest_GET {
		return nil
	}
	return err
}

// Authoritative reports whether clients should use this cluster: it is neither superseded nor waiting for its first copy.
func (a *Admission) Authoritative() bool { return !a.Superseded() && a.CheckCopied() == nil }

// Superseded reports whether a standby has replaced this cluster.
func (a *Admission) Superseded() bool { return state.Superseded(a.backend.View()) }

// A superseded cluster does not know when the operator redirects its address, and a changed DNS name or balancer affects
// only new connections. So it keeps serving reads, but ends each connection that is used. These times limit the resulting
// load.
const (
	supersededConnectionAge = 2 * time.Second
	supersededRenewalDelay  = 500 * time.Millisecond // etcd's Go client repeats a single renewal without a pause
)

// reconnectIfSuperseded makes the HTTP/2 client of a call use a new connection for further ones.
func (a *Admission) reconnectIfSuperseded(ctx context.Context) {
	if !a.Superseded() {
		return
	}
	if call, ok := grpc.ServerTransportStreamFromContext(ctx).(interface{ Reconnect(time.Duration) }); ok {
		call.Reconnect(supersededConnectionAge)
	}
}

// checkSuperseded is reconnectIfSuperseded for a unary call. It also fails the read with which proxies check a member. A
// proxy learns the members' own addresses, which nobody redirects, and keeps its cluster while one of them passes.
func (a *Admission) checkSuperseded(ctx context.Context, request any) error {
	if !a.Superseded() {
		return nil
	}
	a.reconnectIfSuperseded(ctx)
	_, urgent := rpc.Header(ctx, extension.UrgentHeader)
	if r, ok := request.(*pb.RangeRequest); ok && urgent && string(r.Key) == "health" {
		return state.ErrSuperseded
	}
	return nil
}

// CloseIfSuperseded returns a handler that keeps no connections open while this cluster is superseded.
func (a *Admission) CloseIfSuperseded(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 1 && a.Superseded() {
			w.Header().Set("Connection", "close")
		}
		a.reconnectIfSuperseded(r.Context())
		next.ServeHTTP(w, r)
	})
}

// EnterRenewal returns an error if this cluster is superseded, since its leases then expire in another one. It may block.
func (a *Admission) EnterRenewal(ctx context.Context) error {
	if !a.Superseded() {
		return nil
	}
	pause.For(ctx, supersededRenewalDelay)
	return state.ErrSuperseded
}
