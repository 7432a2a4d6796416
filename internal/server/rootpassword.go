package server

import (
	"context"
	"errors"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// rootPasswordInterval is how often the server polls for a request of "kvorum reset-root-password".
const rootPasswordInterval = time.Second

// resetRootPassword carries out the requests of "kvorum reset-root-password" until ctx ends.
func (s *Server) resetRootPassword(ctx context.Context) {
	ticker := time.NewTicker(rootPasswordInterval)
	defer ticker.Stop()
	for !s.Settings.Witness {
		if hash := bootstrap.RequestedRootPassword(s.dir.Path); hash != "" {
			if err := s.setRootPassword(ctx, hash); err != nil && ctx.Err() == nil {
				s.log.Warn("cannot reset the password of root yet", "error", err)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// setRootPassword sets the password of root, and finishes the request unless it has to be retried.
func (s *Server) setRootPassword(ctx context.Context, hash string) error {
	const root = "root"
	ctx, cancel := context.WithTimeout(ctx, requestTimeout(s.Settings))
	defer cancel()
	if err := s.member.Barrier(ctx); err != nil {
		return err
	}
	if u, exists := s.member.View().Users().User(root); !exists {
		return bootstrap.FinishRootPassword(s.dir.Path, errors.New("there is no user root, so no login is needed"))
	} else if u.NoPassword {
		return bootstrap.FinishRootPassword(s.dir.Path, errors.New("root was added with --no-password: log in with a "+
			"client certificate for root"))
	}
	q := &commandpb.AuthRequest{Changes: []*commandpb.AuthChange{{Op: commandpb.AuthChange_CHANGE_PASSWORD,
		User: root, PasswordHash: hash}}}
	command, err := state.Command{Kind: state.Auth, Principal: state.Cluster, Request: q}.Append(nil)
	if err != nil {
		return err
	}
	out, err := s.member.Propose(ctx, command)
	if err != nil {
		return err
	}
	if out.Refusal != nil {
		return bootstrap.FinishRootPassword(s.dir.Path, out.Refusal)
	}
	s.log.Warn("the password of root was reset by the owner of the data directory")
	return bootstrap.FinishRootPassword(s.dir.Path, nil)
}
