package cli

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/permission"
)

// MayRead returns permission.Predictor.MayRead for a command that must read the keys with some prefixes anyway.
func (s *Session) MayRead(needed ...string) func(ctx context.Context, prefix string) bool {
	return permission.NewPredictor(pb.NewAuthClient(s.Store.Conn), s.User, s.Timeout, needed...).MayRead
}
