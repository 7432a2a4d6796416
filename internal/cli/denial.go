package cli

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// IsDenial reports whether a request has failed because its user lacks a permission.
func IsDenial(err error) bool { return kvstore.Is(err, rpctypes.ErrPermissionDenied) }

// addGrants adds to the failure of a denied request how to grant what the command needs. A command with sessions for two
// clusters gets the grants of both.
func (s *Session) addGrants(ctx context.Context, f *exit.Failure) {
	needs := s.options.needs
	if len(needs) == 0 {
		needs = []rights.Need{rights.Root}
	}
	for _, advice := range s.Grants(ctx, needs...) {
		if !slices.Contains(f.Grants, advice) {
			f.Grants = append(f.Grants, advice)
		}
	}
}

// Grants returns, for each of the needs that the user lacks, how to get it: see rights.Need.Advice.
//
// A grant replaces the permission of a role for the same keys. Printing one that the user already has could therefore
// take a permission away: "read" would replace "readwrite".
func (s *Session) Grants(ctx context.Context, needs ...rights.Need) (advice []string) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	user := s.User(ctx)
	var held rights.Held // stays empty if it cannot be read
	if user != "" {
		held, _ = rights.HeldBy(ctx, pb.NewAuthClient(s.Store.Conn), user)
	}
	for _, need := range held.Missing(needs) {
		advice = append(advice, need.Advice(s.program(), user, permission.OnlyRole(held.Roles)))
	}
	return advice
}

// GrantCommand returns the command that grants a permission, with a placeholder for the role. It sends no request.
func (s *Session) GrantCommand(need rights.Need) string { return need.Command(s.program(), "") }

// program returns the beginning of a command line for the cluster of the session.
func (s *Session) program() string {
	if slices.Equal(s.Config.Endpoints, s.app.Endpoints) {
		return s.app.Called
	}
	return s.app.Called + " --endpoints " + shell.Quote(strings.Join(s.Config.Endpoints, ","))
}

// User returns the name of the user, or "". Only the server knows that of a token or a certificate.
func (s *Session) User(ctx context.Context) string {
	if s.Config.Username != "" {
		return s.Config.Username
	}
	session, _ := apiclient.Call[apiclient.Session](ctx, s.API, apiclient.Request{Path: "session"})
	return session.User
}

// Need is the option Needs for permissions that are known only after the command has connected. It must not be called
// concurrently with Explain.
func (s *Session) Need(needs ...rights.Need) { s.options.needs = append(s.options.needs, needs...) }

// ListVisible is for a user that may not read all the keys of a list. Only a server can tell which items that user may
// see, so it decodes the list at a path of the HTTP API, and reports whether that has succeeded.
func (s *Session) ListVisible(ctx context.Context, cmd *cobra.Command, path string, into any) bool {
	_, err := s.Request(ctx, apiclient.Request{Path: path}, into)
	if err == nil {
		NotePartialList(cmd, path)
	}
	return err == nil
}

// NotePartialList says on standard error that a list omits the items that the user may not read. It suggests no grant,
// which would expose the items of other teams.
func NotePartialList(cmd *cobra.Command, items string) {
	cmd.PrintErrf("Only the %s that this user may read are listed.\n", items)
}
