package v3

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	pb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/api/internal/gate"
	"github.com/kvorum/kvorum/internal/format/requestid"
	"github.com/kvorum/kvorum/rpc"
	"github.com/kvorum/kvorum/state"
)

// health reports that the server accepts calls. Whether the member works is reported
// by the HTTP paths of package ops. Only the empty name, which stands for the whole
// server, is known.
type health struct {
	pb.UnimplementedHealthServer
	backend  Backend
	handBack *gate.HandBack
}

// Check also reports the position for the IDs of writes.
func (h health) Check(ctx context.Context, r *pb.HealthCheckRequest) (*pb.HealthCheckResponse, error) {
	if r.Service != "" {
		return nil, status.Error(codes.NotFound, "unknown service")
	}
	_, needsQuorum := rpc.Header(ctx, requestid.ConfirmHeader)
	_, needsCatchUp := rpc.Header(ctx, requestid.CaughtUpHeader)
	result := pb.HealthCheckResponse_SERVING
	if (needsQuorum && h.backend.Barrier(ctx) != nil) || (needsCatchUp && !h.handBack.CaughtUp(ctx)) {
		result = pb.HealthCheckResponse_NOT_SERVING
	}
	if position := state.RequestsOf(h.backend.View()).End; position.History != 0 {
		_ = grpc.SetTrailer(ctx, metadata.Pairs(requestid.PositionHeader, position.String())) // the call may have ended
	}
	return &pb.HealthCheckResponse{Status: result}, nil
}

func (health) List(context.Context, *pb.HealthListRequest) (*pb.HealthListResponse, error) {
	return &pb.HealthListResponse{Statuses: map[string]*pb.HealthCheckResponse{"": {Status: pb.HealthCheckResponse_SERVING}}}, nil
}

// Watch sends the status once, since it does not change while the server runs.
func (health) Watch(r *pb.HealthCheckRequest, stream pb.Health_WatchServer) error {
	now := pb.HealthCheckResponse_SERVING
	if r.Service != "" {
		now = pb.HealthCheckResponse_SERVICE_UNKNOWN
	}
	if err := stream.Send(&pb.HealthCheckResponse{Status: now}); err != nil {
		return err
	}
	<-stream.Context().Done()
	return stream.Context().Err()
}
