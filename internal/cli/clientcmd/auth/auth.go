// Package auth implements the commands auth, user and role.
package auth

import (
	"context"
	"errors"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
)

// AuthCommand returns the command auth.
func AuthCommand(a *cli.App) *cobra.Command {
	cmd := cli.Family(&cobra.Command{
		Use:   "auth",
		Short: "Manage authentication: enable, disable, status",
		Long: `Enable or disable authentication. While it is disabled, every client may read and
write everything. While it is enabled, clients log in as a user, whose roles determine
what they may do.`,
		Example: `
{{program}} user add root                 # prompts for a password
{{program}} auth enable
{{program}} --user root user add alice    # from now on, commands need a user
{{program}} --user root role add app
{{program}} --user root role grant-permission app readwrite /app/ --prefix
{{program}} --user root user grant-role alice app
{{program}} --user alice put /app/greeting hello`,
	}, authEnableCommand(a), authDisableCommand(a), authStatusCommand(a))
	if a.Called != cli.Etcdctl {
		cmd.Short += ", can, rotate"
		cmd.AddCommand(authCanCommand(a), authRotateCommand(a))
	}
	return cmd
}

func authEnableCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "enable",
		Short: "Require clients to log in",
		Long: `Require clients to log in. The user root must exist. If it does not have the role
root, which permits everything, the role is granted to it.`,
		Example: `
{{program}} user add root
{{program}} auth enable`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 0 {
				return exit.BadArgsf("auth enable command does not accept any arguments")
			}
			return switchAuth(a, cmd, "Authentication Enabled", func(ctx context.Context, c *clientv3.Client) (printer.Response, error) {
				r, err := c.AuthEnable(ctx)
				if errors.Is(err, rpctypes.ErrRootRoleNotExist) {
					if err := grantRoot(ctx, c); err != nil {
						return nil, err
					}
					r, err = c.AuthEnable(ctx)
				}
				return (*pb.AuthEnableResponse)(r), err
			})
		},
	}
}

// grantRoot grants the role root to the user root. It creates the role if necessary.
func grantRoot(ctx context.Context, c *clientv3.Client) error {
	if _, err := c.RoleAdd(ctx, rights.RootName); err != nil && !errors.Is(err, rpctypes.ErrRoleAlreadyExist) {
		return err
	}
	_, err := c.UserGrantRole(ctx, rights.RootName, rights.RootName)
	return err
}

func authDisableCommand(a *cli.App) *cobra.Command {
	return a.Confirm(&cobra.Command{
		Use:   "disable",
		Short: "Disable authentication, so that every client has full access",
		Long: `Disable authentication: from now on, every client may read and write everything.
Users and roles are kept.`,
		Example: "{{program}} --user root auth disable",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 0 {
				return exit.BadArgsf("auth disable command does not accept any arguments")
			}
			return switchAuth(a, cmd, "Authentication Disabled", func(ctx context.Context, c *clientv3.Client) (printer.Response, error) {
				r, err := c.AuthDisable(ctx)
				return (*pb.AuthDisableResponse)(r), err
			})
		},
	}, cli.About("Disable authentication, and give every client full access?"))
}

func switchAuth(a *cli.App, cmd *cobra.Command, text string, do func(context.Context, *clientv3.Client) (printer.Response, error)) error {
	if a.Called != cli.Etcdctl {
		if err := a.NoTable(); err != nil {
			return err
		}
	}
	return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		r, err := do(ctx, s.Client)
		if err != nil {
			return err
		}
		if a.Called == cli.Etcdctl {
			a.WriteOut = printer.FormatSimple // etcdctl prints the text in every format
		}
		return a.Print(cmd, changeOutput(r, text))
	})
}

func authStatusCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show whether authentication is enabled",
		Long: `Show whether authentication is enabled, and the revision of users and roles, which
increases whenever they change. This works without logging in.`,
		Example: "{{program}} auth status",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 0 {
				return exit.BadArgsf("auth status command does not accept any arguments")
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				r, err := s.AuthStatus(ctx)
				if err != nil {
					return err
				}
				return printUsers(a, cmd, authStatusOutput((*pb.AuthStatusResponse)(r)))
			})
		},
	}
}

// changeUsers calls a method of the Auth service that changes users or roles. It
// prints text, or the response if the output format is not simple.
func changeUsers[Q any, R printer.Response](a *cli.App, cmd *cobra.Command, text string, request Q,
	method func(pb.AuthClient, context.Context, Q, ...grpc.CallOption) (R, error)) error {
	if err := a.NoTable(); err != nil {
		return err
	}
	return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		r, err := method(pb.NewAuthClient(s.ActiveConnection()), ctx, request)
		if err != nil {
			return clientv3.ContextError(ctx, err)
		}
		return a.Print(cmd, changeOutput(r, text))
	})
}

// printUsers prints what was read about users and roles. etcdctl has fewer formats
// for it.
func printUsers(a *cli.App, cmd *cobra.Command, ans printer.Output) error {
	if a.Called == cli.Etcdctl {
		ans.Table = nil
	} else if ans.Fields == nil {
		ans.Fields = ans.OwnFields
	}
	return a.Print(cmd, ans)
}
