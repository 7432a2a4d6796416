package v3

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	pb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// health reports that the server accepts calls, and that clients should use its cluster. Whether the member works is reported
// by the HTTP paths of package ops. Only the empty name, which stands for the whole
// server, is known.
type health struct {
	pb.UnimplementedHealthServer
	backend   Backend
	handBack  *gate.HandBack
	fleet     *fleet
	admission *gate.Admission
}

func (h health) status() pb.HealthCheckResponse_ServingStatus {
	if h.admission.Authoritative() {
		return pb.HealthCheckResponse_SERVING
	}
	return pb.HealthCheckResponse_NOT_SERVING
}

// Check also reports the position for the IDs of writes, the lineage, and the interval of heartbeats.
func (h health) Check(ctx context.Context, r *pb.HealthCheckRequest) (*pb.HealthCheckResponse, error) {
	if r.Service != "" {
		return nil, status.Error(codes.NotFound, "unknown service")
	}
	_, needsQuorum := rpc.Header(ctx, extension.ConfirmHeader)
	_, needsCatchUp := rpc.Header(ctx, extension.CaughtUpHeader)
	result := h.status()
	if (needsQuorum && h.backend.Barrier(ctx) != nil) || (needsCatchUp && !h.handBack.CaughtUp(ctx)) {
		result = pb.HealthCheckResponse_NOT_SERVING
	}
	if position := state.RequestsOf(h.backend.View()).End; position.History != 0 {
		_ = grpc.SetTrailer(ctx, metadata.Pairs(extension.PositionHeader, position.String())) // the call may have ended
	}
	_ = grpc.SetTrailer(ctx, metadata.Pairs(extension.LineageTrailer, string(state.ReportedLineage(h.backend.View()).Append(nil))))
	if s := h.backend.Status(); s.Leader == s.Member {
		_ = grpc.SetTrailer(ctx, metadata.Pairs(extension.LeaderTrailer, "true"))
	}
	h.fleet.Book(time.Now())
	_ = grpc.SetTrailer(ctx, h.fleet.offer().Trailer())
	return &pb.HealthCheckResponse{Status: result}, nil
}

func (h health) List(context.Context, *pb.HealthListRequest) (*pb.HealthListResponse, error) {
	return &pb.HealthListResponse{Statuses: map[string]*pb.HealthCheckResponse{"": {Status: h.status()}}}, nil
}

// Watch sends the status, and each change of it within a second.
func (h health) Watch(r *pb.HealthCheckRequest, stream pb.Health_WatchServer) error {
	sent := pb.HealthCheckResponse_UNKNOWN
	for open := true; open; open = pause.For(stream.Context(), time.Second) {
		now := h.status()
		if r.Service != "" {
			now = pb.HealthCheckResponse_SERVICE_UNKNOWN
		}
		if now == sent {
			continue
		}
		if err := stream.Send(&pb.HealthCheckResponse{Status: now}); err != nil {
			return err
		}
		sent = now
	}
	return stream.Context().Err()
}
