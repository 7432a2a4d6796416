package v3

import (
	"context"

	"github.com/kvorum/kvorum/internal/protocol/followpb"
)

// Follower controls how this cluster follows another one.
type Follower interface {
	// Status returns what the leader knows of the followed cluster.
	Status(ctx context.Context) *followpb.StatusResponse

	// Promote makes this cluster independent.
	Promote(ctx context.Context, r *followpb.PromoteRequest) (*followpb.PromoteResponse, error)
}

type follow struct {
	followpb.UnimplementedFollowServer
	follower Follower
}

func (s follow) Status(ctx context.Context, _ *followpb.StatusRequest) (*followpb.StatusResponse, error) {
	return s.follower.Status(ctx), nil
}

func (s follow) Promote(ctx context.Context, r *followpb.PromoteRequest) (*followpb.PromoteResponse, error) {
	return s.follower.Promote(ctx, r)
}
