package server

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/durable"
)

// Commands on a member's machine log in with a client certificate for root, which they issue with the CA in the data
// directory (see package access of the commands). The server treats them like any other client. It only tells them, in
// the file datadir.LocalLogin, that a login is needed and where it accepts such a certificate.

// announceLocalLogin writes the file if clients have to log in and can use a certificate of the cluster's CA, and
// deletes it otherwise. A failure does not stop the server, because commands can still name a user.
func (s *Server) announceLocalLogin(authEnabled bool) {
	name := filepath.Join(s.dir.Path, datadir.LocalLogin)
	urls := strings.Join(s.Settings.ListenClientURLs.Strings(), "\n") + "\n"
	former, err := os.ReadFile(name)
	switch t := s.Settings.ClientTLS; {
	case !authEnabled || !t.Cluster || t.TrustedCAFile != "" || s.Settings.Witness:
		if errors.Is(err, fs.ErrNotExist) {
			return
		}
		err = os.Remove(name)
	case string(former) != urls:
		err = durable.WriteFile(name, ".new", func(f *os.File) error {
			_, err := f.WriteString(urls)
			return err
		})
	}
	if err != nil {
		s.log.Warn("commands on this machine may need --user", "error", err)
	}
}

// maintainLocalLogin calls announceLocalLogin whenever authentication is enabled or disabled, until ctx ends.
func (s *Server) maintainLocalLogin(ctx context.Context, authEnabled bool) {
	for {
		view := s.member.View()
		if now := view.Users().Enabled(); now != authEnabled {
			authEnabled = now
			s.announceLocalLogin(now)
		}
		select {
		case <-ctx.Done():
			return
		case <-view.UsersChanged():
		}
	}
}
