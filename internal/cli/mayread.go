package cli

import (
	"context"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/cli/rights"
)

// heldLifetime is how long MayRead relies on the permissions that it has read.
const heldLifetime = 30 * time.Second

// MayRead returns a function for reads that a command can do without, because the audit log records each denial. The function
// returns false only if the user certainly may not read all keys with a prefix. It is safe for concurrent use.
func (s *Session) MayRead() func(ctx context.Context, prefix string) bool {
	type reading struct {
		held *rights.Held
		at   time.Time
	}
	var last atomic.Pointer[reading]
	return func(ctx context.Context, prefix string) bool {
		r := last.Load()
		if r == nil || time.Since(r.at) > heldLifetime {
			r = &reading{s.limitingPermissions(ctx), time.Now()}
			last.Store(r)
		}
		return r.held == nil || len(r.held.Missing([]rights.Need{rights.Read(rights.Prefix(prefix))})) == 0
	}
}

// limitingPermissions returns the user's permissions, or nil if they are unknown, or if authentication is disabled.
func (s *Session) limitingPermissions(ctx context.Context) *rights.Held {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	auth := pb.NewAuthClient(s.Store.Conn)
	if status, err := auth.AuthStatus(ctx, &pb.AuthStatusRequest{}); err != nil || !status.Enabled {
		return nil
	}
	user := s.User(ctx)
	if user == "" {
		return nil
	}
	held, err := rights.HeldBy(ctx, auth, user)
	if err != nil {
		return nil
	}
	return &held
}
