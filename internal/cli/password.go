package cli

import (
	"errors"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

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
