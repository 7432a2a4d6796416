package auth

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
)

// isSuspended reports whether the server lists a user as suspended. etcd has no such list.
func isSuspended(ctx context.Context, a *cli.App, s *cli.Session, name string) bool {
	if a.Called == cli.Etcdctl {
		return false
	}
	list, err := apiclient.Call[apiclient.Quotas](ctx, s.API, apiclient.Request{Path: "quotas"})
	return err == nil && slices.ContainsFunc(list.Users, func(q apiclient.UserQuota) bool { return q.User == name && q.Suspended })
}

// noteSuspension follows the output of user get. With a format for programs, it writes to standard error.
func noteSuspension(a *cli.App, cmd *cobra.Command) {
	out := cmd.ErrOrStderr()
	if a.WriteOut == printer.FormatSimple {
		out = cmd.OutOrStdout()
	}
	fmt.Fprintln(out, "Suspended: true")
}
