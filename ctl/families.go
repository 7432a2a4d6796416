package ctl

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/discovery"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/ctl/internal/locks"
	"github.com/kvorum/kvorum/ctl/internal/queues"
	"github.com/kvorum/kvorum/internal/client/coord"
)

// addFamilies adds the commands that have packages of their own.
func addFamilies(a *app.App, root *cobra.Command) {
	root.AddGroup(discovery.Group)
	for _, cmd := range slices.Concat(discovery.Commands(app.Env{App: a}), locks.Commands(app.Env{App: a}), queues.Commands(app.Env{App: a})) {
		root.AddCommand(adopt(a, cmd))
	}
}

// adopt makes a command and its subcommands return failures in place of the errors of package cli.
func adopt(a *app.App, cmd *cobra.Command) *cobra.Command {
	if check := cmd.Args; check != nil {
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			if err := check(cmd, args); err != nil {
				return exit.BadArgsf("%w", err)
			}
			return nil
		}
	}
	if run := cmd.RunE; run != nil {
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			err := app.ToFailure(run(cmd, args))
			if !exit.IsFailure(err) && coord.Denied(err) { // from a session of Dial; Connect explains its own errors
				user, _, _ := strings.Cut(a.User, ":")
				return a.Explain(cmd.Context(), clientv3.Config{Username: user}, err)
			}
			return err
		}
	} else if cmd.HasSubCommands() {
		app.Family(cmd)
	}
	for _, sub := range cmd.Commands() {
		adopt(a, sub)
	}
	return cmd
}
