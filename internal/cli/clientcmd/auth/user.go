package auth

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/quotas"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
)

// UserCommand returns the command user.
func UserCommand(a *cli.App) *cobra.Command {
	cmd := cli.Family(&cobra.Command{
		Use:   "user",
		Short: "Manage users: add, delete, get, list, passwd, grant-role, revoke-role",
		Example: `
{{program}} user add alice
{{program}} user grant-role alice app
{{program}} user get alice --detail`,
	}, userAddCommand(a), userDeleteCommand(a), userGetCommand(a), userListCommand(a), userPasswdCommand(a),
		userGrantRoleCommand(a), userRevokeRoleCommand(a))
	if a.Called != cli.Etcdctl {
		cmd.Short += ", suspend, resume"
		cmd.AddCommand(quotas.UserCommands(a)...)
	}
	return cmd
}

func userAddCommand(a *cli.App) *cobra.Command {
	var password string
	var interactive, noPassword bool
	cmd := &cobra.Command{
		Use:   "add <name>",
		Short: "Add a user, who may do nothing until a role is granted",
		Long: `Add a user. The command prompts for the password. NAME:PASSWORD sets it without a
prompt, but other users of this machine may see the command line: scripts should
instead pass the password on standard input, with --interactive=false.`,
		Example: `
{{program}} user add alice
{{program}} user add alice --interactive=false < password.txt
{{program}} user add alice --no-password    # logs in with a client certificate for alice`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return exit.BadArgsf("user add command requires user name as its argument")
			}
			name, given := args[0], cmd.Flags().Changed("new-user-password")
			if !noPassword && !given {
				name, password, given = strings.Cut(name, ":")
			}
			if name == "" {
				return exit.BadArgsf("empty user name is not allowed")
			}
			if given && password == "" && a.Called != cli.Etcdctl {
				return exit.BadArgsf("empty password")
			}
			if !noPassword && !given {
				var err error
				if password, err = newPassword(a, cmd, name, interactive); err != nil {
					return err
				}
			}
			r := &pb.AuthUserAddRequest{Name: name, Options: &authpb.UserAddOptions{NoPassword: noPassword}}
			if !noPassword {
				r.Password = password
			}
			return changeUsers(a, cmd, fmt.Sprintf("User %s created", name), r, pb.AuthClient.UserAdd)
		},
	}
	cmd.Flags().BoolVar(&interactive, "interactive", true, "prompt for the password; false: read it from standard input, once")
	cmd.Flags().StringVar(&password, "new-user-password", "", "password of the new user")
	cmd.Flags().BoolVar(&noPassword, "no-password", false, "create a user that can log in only with a client certificate")
	return cmd
}

func userDeleteCommand(a *cli.App) *cobra.Command {
	return a.Confirm(&cobra.Command{
		Use:     "delete <name>",
		Short:   "Delete a user",
		Example: "{{program}} user delete alice",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return exit.BadArgsf("user delete command requires user name as its argument")
			}
			return changeUsers(a, cmd, fmt.Sprintf("User %s deleted", args[0]),
				&pb.AuthUserDeleteRequest{Name: args[0]}, pb.AuthClient.UserDelete)
		},
	}, cli.About("Delete the user %q?"))
}

func userGetCommand(a *cli.App) *cobra.Command {
	var detail bool
	cmd := &cobra.Command{
		Use:   "get <name>",
		Short: "Show the roles of a user",
		Long: `Show the roles of a user, and with --detail their permissions. Users may view
themselves; viewing others requires the role root.`,
		Example: `
{{program}} user get alice
{{program}} user get alice --detail`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return exit.BadArgsf("user get command requires user name as its argument")
			}
			name := args[0]
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				r, err := s.UserGet(ctx, name)
				if err != nil {
					return err
				}
				if isSuspended(ctx, a, s, name) {
					defer noteSuspension(a, cmd)
				}
				if !detail {
					return printUsers(a, cmd, userOutput((*pb.AuthUserGetResponse)(r), name))
				}
				var roles []*pb.AuthRoleGetResponse
				for _, role := range r.Roles {
					r, err := getRole(ctx, s.Client, role)
					if err != nil {
						return err
					}
					roles = append(roles, r)
				}
				if a.Called != cli.Etcdctl {
					return a.Print(cmd, userDetailOutput(name, r.Roles, roles))
				}
				fmt.Fprintf(printer.Guard(cmd.OutOrStdout()), "User: %s\n", name)
				for i, role := range r.Roles {
					fmt.Fprintln(cmd.OutOrStdout())
					if err := printUsers(a, cmd, roleOutput(roles[i], role)); err != nil {
						return err
					}
				}
				return nil
			})
		},
	}
	cmd.Flags().BoolVar(&detail, "detail", false, "show the permissions of each role too")
	return cmd
}

// getRole returns a role that a user has. A built-in role has no permissions for
// keys, and does not exist unless it was created.
func getRole(ctx context.Context, c *clientv3.Client, name string) (*pb.AuthRoleGetResponse, error) {
	r, err := c.RoleGet(ctx, name)
	if errors.Is(err, rpctypes.ErrRoleNotFound) {
		return &pb.AuthRoleGetResponse{}, nil
	}
	return (*pb.AuthRoleGetResponse)(r), err
}

func userListCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List all users",
		Example: "{{program}} user list",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 0 {
				return exit.BadArgsf("user list command requires no arguments")
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				r, err := s.UserList(ctx)
				if err != nil {
					return err
				}
				return printUsers(a, cmd, userListOutput((*pb.AuthUserListResponse)(r)))
			})
		},
	}
}

func userPasswdCommand(a *cli.App) *cobra.Command {
	var interactive bool
	cmd := &cobra.Command{
		Use:   "passwd <name>",
		Short: "Change the password of a user",
		Long: `Change the password of a user. This requires the role root. With the command "kvorum",
users that log in with a password can also change their own.

The tokens of the user become invalid. Restart its clients with the new password: their
failed logins delay other logins of the user from the same address.`,
		Example: `
{{program}} user passwd alice
{{program}} user passwd alice --interactive=false < password.txt`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return exit.BadArgsf("user passwd command requires user name as its argument")
			}
			if interactive && a.User == args[0] && a.Called != cli.Etcdctl {
				cmd.PrintErrln("Type the new password first.") // the login may prompt for the current one
			}
			password, err := newPassword(a, cmd, args[0], interactive)
			if err != nil {
				return err
			}
			return changePassword(a, cmd, args[0], password)
		},
	}
	cmd.Flags().BoolVar(&interactive, "interactive", true, "prompt for the password; false: read it from standard input, once")
	return cmd
}

func userGrantRoleCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "grant-role <user> <role>",
		Short: "Grant a role to a user",
		Long: `Grant a role to a user. It takes effect immediately, even for clients that are logged
in.`,
		Example: "{{program}} user grant-role alice app",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 2 {
				return exit.BadArgsf("user grant command requires user name and role name as its argument")
			}
			return changeUsers(a, cmd, fmt.Sprintf("Role %s is granted to user %s", args[1], args[0]),
				&pb.AuthUserGrantRoleRequest{User: args[0], Role: args[1]}, pb.AuthClient.UserGrantRole)
		},
	}
}

func userRevokeRoleCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "revoke-role <user> <role>",
		Short:   "Revoke a role from a user",
		Example: "{{program}} user revoke-role alice app",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 2 {
				return exit.BadArgsf("user revoke-role requires user name and role name as its argument")
			}
			return changeUsers(a, cmd, fmt.Sprintf("Role %s is revoked from user %s", args[1], args[0]),
				&pb.AuthUserRevokeRoleRequest{Name: args[0], Role: args[1]}, pb.AuthClient.UserRevokeRole)
		},
	}
}
