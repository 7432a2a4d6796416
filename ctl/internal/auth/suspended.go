package auth

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/ctl/internal/printer"
	"github.com/kvorum/kvorum/internal/client/apiclient"
)

// isSuspended reports whether the server lists a user as suspended. etcd and earlier versions have no such list.
func isSuspended(ctx context.Context, a *app.App, cfg clientv3.Config, name string) bool {
	if a.Called == cli.Etcdctl {
		return false
	}
	api := a.APIClient(cfg)
	defer api.Close()
	list, err := apiclient.Call[apiclient.Quotas](ctx, api, apiclient.Request{Path: "quotas"})
	return err == nil && slices.ContainsFunc(list.Users, func(q apiclient.UserQuota) bool { return q.User == name && q.Suspended })
}

// noteSuspension follows the output of user get. With a format for programs, it writes to standard error.
func noteSuspension(a *app.App, cmd *cobra.Command) {
	out := cmd.ErrOrStderr()
	if a.WriteOut == printer.FormatSimple {
		out = cmd.OutOrStdout()
	}
	fmt.Fprintln(out, "Suspended: true")
}
