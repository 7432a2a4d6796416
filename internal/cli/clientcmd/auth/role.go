package auth

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
)

// RoleCommand returns the command role.
func RoleCommand(a *cli.App) *cobra.Command {
	cmd := cli.Family(&cobra.Command{
		Use:   "role",
		Short: "Manage roles: add, delete, get, list, grant-permission, revoke-permission",
		Long: `Manage roles. A role is a list of permissions to read or write keys. Users have the
permissions of all roles that are granted to them.

The role root permits everything.`,
		Example: `
{{program}} role add app
{{program}} role grant-permission app readwrite /app/ --prefix
{{program}} user grant-role alice app`,
	}, roleAddCommand(a), roleDeleteCommand(a), roleGetCommand(a), roleListCommand(a),
		roleGrantCommand(a), roleRevokeCommand(a))
	if a.Called != cli.Etcdctl {
		cmd.Long += ` These built-in roles grant limited
administrative access:

  system:backup      read everything: snapshots and hashes
  system:monitor     read hashes, to compare members
  system:maintain    defragment, compact, move the leader, disarm alarms`
	}
	return cmd
}

func roleAddCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "add <name>",
		Short:   "Add a role, which permits nothing until a permission is granted",
		Example: "{{program}} role add app",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return exit.BadArgsf("role add command requires role name as its argument")
			}
			return changeUsers(a, cmd, fmt.Sprintf("Role %s created", args[0]),
				&pb.AuthRoleAddRequest{Name: args[0]}, pb.AuthClient.RoleAdd)
		},
	}
}

func roleDeleteCommand(a *cli.App) *cobra.Command {
	return a.Confirm(&cobra.Command{
		Use:     "delete <name>",
		Short:   "Delete a role, and revoke it from all users",
		Example: "{{program}} role delete app",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return exit.BadArgsf("role delete command requires role name as its argument")
			}
			return changeUsers(a, cmd, fmt.Sprintf("Role %s deleted", args[0]),
				&pb.AuthRoleDeleteRequest{Role: args[0]}, pb.AuthClient.RoleDelete)
		},
	}, cli.About("Delete the role %q?"))
}

func roleGetCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "get <name>",
		Short:   "Show the permissions of a role",
		Example: "{{program}} role get app",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return exit.BadArgsf("role get command requires role name as its argument")
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				r, err := s.RoleGet(ctx, args[0])
				if err != nil {
					return err
				}
				return printUsers(a, cmd, roleOutput((*pb.AuthRoleGetResponse)(r), args[0]))
			})
		},
	}
}

func roleListCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List all roles",
		Example: "{{program}} role list",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 0 {
				return exit.BadArgsf("role list command requires no arguments")
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				r, err := s.RoleList(ctx)
				if err != nil {
					return err
				}
				return printUsers(a, cmd, roleListOutput((*pb.AuthRoleListResponse)(r)))
			})
		},
	}
}

func roleGrantCommand(a *cli.App) *cobra.Command {
	var keys keyArgs
	var named subjects
	var allKeys cli.AllKeys
	cmd := &cobra.Command{
		Use:   "grant-permission <role> read|write|readwrite <key> [range_end]",
		Short: "Grant a role permission to read or write keys",
		Long: `Grant permission to read or write a key, or the keys from <key> up to, but not including,
<range_end>. A permission for the same keys is replaced.

--service, --queue and --lock take the place of <key>. To use one, a role needs readwrite;
to inspect it, read. With --prefix, they select all names that begin with their value. The
keys of a lock begin with its name, so "--lock shop- --prefix" covers every key that begins
with shop-, and the records of the locks' holders.`,
		Example: `
{{program}} role grant-permission app readwrite /app/ --prefix
{{program}} role grant-permission app read /config
{{program}} role grant-permission app readwrite --service web --queue mail --lock cron
{{program}} role grant-permission shop readwrite --prefix --service shop- --queue shop- --lock shop-
{{program}} role grant-permission auditor read "" --prefix --all-keys`,
		ValidArgsFunction: a.CompleteKey(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			lacksKey := len(args) == 2 && !named.given()
			if len(args) < 2 || len(args) > 4 || lacksKey {
				return exit.BadArgsf("role grant command requires role name, permission type, and key [endkey] as its argument")
			}
			right, ok := authpb.Permission_Type_value[strings.ToUpper(args[1])]
			if !ok {
				return exit.BadArgsf("invalid permission type: %s", args[1])
			}
			if named.given() {
				all, err := named.parse(args[2:], keys, cmd.ErrOrStderr())
				if err != nil {
					return err
				}
				return grantSubjects(a, cmd, args[0], authpb.Permission_Type(right), all)
			}
			key, end, err := keys.parse(args[2:])
			if err != nil {
				return err
			}
			if args[2] == "" && (keys.prefix || keys.fromKey) {
				if err := allKeys.Require(`"" would grant the permission on every key of the store`); err != nil {
					return err
				}
			}
			return changeUsers(a, cmd, fmt.Sprintf("Role %s updated", args[0]), &pb.AuthRoleGrantPermissionRequest{
				Name: args[0], Perm: &authpb.Permission{PermType: authpb.Permission_Type(right), Key: key, RangeEnd: end},
			}, pb.AuthClient.RoleGrantPermission)
		},
	}
	keys.register(cmd.Flags())
	named.register(cmd.Flags())
	allKeys.Register(a, cmd.Flags())
	return cmd
}

func roleRevokeCommand(a *cli.App) *cobra.Command {
	var keys keyArgs
	var named subjects
	cmd := &cobra.Command{
		Use:   "revoke-permission <role> <key> [range_end]",
		Short: "Revoke a permission",
		Long: `Revoke a permission. It must have been granted for exactly these keys: a part of it
cannot be revoked.`,
		Example: `
{{program}} role revoke-permission app /app/ --prefix
{{program}} role revoke-permission app --service web`,
		ValidArgsFunction: a.CompleteKey(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if named.given() && len(args) > 0 {
				all, err := named.parse(args[1:], keys, cmd.ErrOrStderr())
				if err != nil {
					return err
				}
				return revokeSubjects(a, cmd, args[0], all)
			}
			if len(args) < 2 || len(args) > 3 {
				return exit.BadArgsf("role revoke-permission command requires role name and key [endkey] as its argument")
			}
			key, end, err := keys.parse(args[1:])
			if err != nil {
				return err
			}
			what := "range " + formatRange(args[1], string(end))
			if len(end) == 0 {
				what = "key " + args[1]
			}
			return changeUsers(a, cmd, fmt.Sprintf("Permission of %s is revoked from role %s", what, args[0]),
				&pb.AuthRoleRevokePermissionRequest{Role: args[0], Key: key, RangeEnd: end}, pb.AuthClient.RoleRevokePermission)
		},
	}
	keys.register(cmd.Flags())
	named.register(cmd.Flags())
	return cmd
}

// keyArgs are the flags of commands whose arguments are a key and the end of a range.
type keyArgs struct{ prefix, fromKey bool }

func (k *keyArgs) register(fs *pflag.FlagSet) {
	fs.BoolVar(&k.prefix, "prefix", false, "all keys that begin with <key>")
	fs.BoolVar(&k.fromKey, "from-key", false, "all keys greater than or equal to <key>, in byte order")
}

// parse returns the range in the API's form: an empty end selects one key, and a zero byte makes the range unbounded.
func (k *keyArgs) parse(args []string) (key, end []byte, err error) {
	const lowest = "\x00"
	switch {
	case k.prefix && k.fromKey:
		return nil, nil, exit.BadArgsf("--from-key and --prefix flags are mutually exclusive")
	case k.prefix && len(args) > 1:
		return nil, nil, exit.BadArgsf("unexpected endkey argument with --prefix flag")
	case k.fromKey && len(args) > 1:
		return nil, nil, exit.BadArgsf("unexpected endkey argument with --from-key flag")
	}
	first, last := args[0], ""
	switch {
	case k.fromKey, k.prefix && first == "":
		last = lowest
	case k.prefix:
		last = clientv3.GetPrefixRangeEnd(first)
	case len(args) > 1:
		last = args[1]
	}
	if first == "" {
		first = lowest
	}
	return []byte(first), []byte(last), nil
}
