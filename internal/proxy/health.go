package proxy

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	pb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/proxy/merge"
	"github.com/kvorum/kvorum/internal/proxy/upstream"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// health is the gRPC health service. The proxy serves if it has a healthy
// member.
type health struct {
	pb.UnimplementedHealthServer
	up    *upstream.Upstream
	pacer *merge.Pacer
}

func registerHealth(s *rpc.Server, up *upstream.Upstream, pacer *merge.Pacer) {
	pb.RegisterHealthServer(s, health{up: up, pacer: pacer})
}

func (h health) now() *pb.HealthCheckResponse {
	if h.up.Health() != nil {
		return &pb.HealthCheckResponse{Status: pb.HealthCheckResponse_NOT_SERVING}
	}
	return &pb.HealthCheckResponse{Status: pb.HealthCheckResponse_SERVING}
}

func (h health) Check(ctx context.Context, r *pb.HealthCheckRequest) (*pb.HealthCheckResponse, error) {
	if r.Service != "" {
		return nil, status.Error(codes.NotFound, "unknown service")
	}
	if position := h.up.Position(ctx); position.History != 0 {
		_ = grpc.SetTrailer(ctx, metadata.Pairs(extension.PositionHeader, position.String())) // the call may have ended
	}
	h.pacer.Book(time.Now())
	_ = grpc.SetTrailer(ctx, metadata.Pairs(extension.ProxyTrailer, "true"))
	_ = grpc.SetTrailer(ctx, h.pacer.Offer().Trailer())
	return h.now(), nil
}
