package cli

import (
	"context"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/connectivity"
)

// mayLogInLocally reports whether a command may use Hooks.LocalLogin. It may not if a flag or variable says how to log
// in or how to verify the server. Nor may an agent, which acts for an application and must have only its permissions.
func (a *App) mayLogInLocally(cmd *cobra.Command) bool {
	isExplicit := a.User != "" || a.token != "" || a.Cert != "" || a.Key != "" || a.CACert != "" || a.insecureSkipVerify
	return a.Hooks.LocalLogin != nil && !isExplicit && !a.isAgent(cmd)
}

// logInLocally adds the login of Hooks.LocalLogin to cfg, and reports whether there is one.
func (a *App) logInLocally(cmd *cobra.Command, cfg *clientv3.Config) bool {
	if !a.mayLogInLocally(cmd) {
		return false
	}
	endpoints, login := a.Hooks.LocalLogin(cfg.Endpoints)
	if login != nil {
		a.Endpoints, cfg.Endpoints, cfg.TLS = endpoints, endpoints, login
	}
	return login != nil
}

// withLocalLogin is ClientConfig followed by logInLocally.
func (a *App) withLocalLogin(cmd *cobra.Command) (clientv3.Config, error) {
	cfg, err := a.ClientConfig(cmd)
	if err == nil {
		a.logInLocally(cmd, &cfg)
	}
	return cfg, err
}

// openByFlags opens a session as the global flags say. It looks for a local login only after it has reached the server:
// a script may have started that a moment ago, and a starting server has not written its files yet.
func (a *App) openByFlags(cmd *cobra.Command, o options) (*Session, error) {
	if err := a.resolve(cmd); err != nil {
		return nil, err
	}
	cfg, err := a.ClientConfig(cmd)
	if err != nil {
		return nil, err
	}
	s, err := a.openExplained(cmd.Context(), cfg, o)
	if err != nil {
		return nil, err
	}
	if s.wasRefused && a.mayLogInLocally(cmd) {
		s.awaitReady(cmd.Context())
	}
	if !a.logInLocally(cmd, &cfg) {
		return s, nil
	}
	s.Close()
	return a.openExplained(cmd.Context(), cfg, o)
}

// awaitReady waits until a server responds, for at most --dial-timeout.
func (s *Session) awaitReady(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, s.Config.DialTimeout)
	defer cancel()
	conn := s.ActiveConnection()
	for now := conn.GetState(); now != connectivity.Ready && conn.WaitForStateChange(ctx, now); {
		now = conn.GetState()
	}
}
