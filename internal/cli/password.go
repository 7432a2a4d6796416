package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/system/textfile"
)

// resolveMark decides whether the byte order mark before a password from standard input is part of it. It is
// only if the server rejects the password without it: version 0.1.0 stored the mark with a new password.
func (a *App) resolveMark(cmd *cobra.Command, cfg *clientv3.Config) {
	if !a.markedPassword {
		return
	}
	a.markedPassword = false
	s, err := a.Open(cmd.Context(), *cfg, Notices(TerminalOf(cmd)))
	switch {
	case err == nil:
		s.Close()
	case errors.Is(err, rpctypes.ErrAuthFailed):
		a.password = textfile.ByteOrderMark + a.password
		cfg.Password = a.password
	}
}

// CheckPipedPassword is for a command that reads data from standard input after it has connected. If the first line was read as
// the password, only a login proves that it was not data. So it returns an error if the cluster has not checked that password.
func (s *Session) CheckPipedPassword(ctx context.Context) error {
	if !s.app.pipedPassword {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	status, err := s.AuthStatus(ctx)
	switch {
	case IsDenial(err): // only a cluster with authentication denies it
		return nil
	case err != nil || status.Enabled:
		return err
	}
	return &exit.Failure{
		Code: exit.BadArgs,
		Err:  fmt.Errorf("authentication is disabled, so the first line of standard input may be data or the password of %q", s.app.User),
		Hint: "Remove --user and KVORUM_USER, or give the password as KVORUM_PASSWORD.",
	}
}
