package auth

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/permission"
)

func authCanCommand(a *cli.App) *cobra.Command {
	var keys keyArgs
	cmd := &cobra.Command{
		Use:   "can <user> read|write|readwrite <key> [range_end]",
		Short: "Check whether a user has a permission, and through which role",
		Long: `Check whether a user may read or write a key, or all keys of a range, and through
which roles. If not, the exit code is 1, and the output contains the first keys for
which a permission is missing. It does not matter whether the keys exist.`,
		Example: `
{{program}} auth can alice write /app/greeting
{{program}} auth can alice read /app/ --prefix
{{program}} --user alice auth can alice read /config      # users may ask about themselves`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) < 3 || len(args) > 4 {
				return exit.BadArgsf("auth can needs a user, a permission type, and a key or range")
			}
			right, ok := authpb.Permission_Type_value[strings.ToUpper(args[1])]
			if !ok {
				return exit.BadArgsf("the permission type must be read, write or readwrite, not %q", args[1])
			}
			key, end, err := keys.parse(args[2:])
			if err != nil {
				return err
			}
			asked := permission.RangeOf(key, end)
			if asked.To != "" && asked.To <= asked.From {
				return exit.BadArgsf("the range is empty: its end must be greater than its key")
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				v, err := rightsOf(ctx, s, args[0], authpb.Permission_Type(right), asked)
				if err != nil {
					return err
				}
				if isSuspended(ctx, a, s, args[0]) {
					v = verdict{Roles: []string{}, Missing: v.Missing, Suspended: true}
				}
				if err := a.Print(cmd, v.output()); err != nil {
					return err
				}
				if status, err := s.AuthStatus(ctx); err == nil && !status.Enabled {
					fmt.Fprintln(cmd.ErrOrStderr(), "Authentication is disabled: until it is enabled, every client may do everything.")
				}
				if !v.Allowed {
					return &exit.Failure{Code: exit.Error} // the output contains the reason
				}
				return nil
			})
		},
	}
	keys.register(cmd.Flags())
	return cmd
}

// verdict is the output of auth can.
type verdict struct {
	Allowed bool     `json:"allowed"`
	Roles   []string `json:"roles"`             // the roles that together grant the permission
	Missing string   `json:"missing,omitempty"` // the first permission that would be necessary

	Suspended bool `json:"suspended,omitempty"`
}

func (v verdict) output() printer.Output {
	return printer.Output{
		JSON: v,
		Simple: func(p *printer.Printer) {
			switch {
			case v.Suspended:
				p.Linef("no: the user is suspended")
			case !v.Allowed:
				p.Linef("no: missing permission to %s", v.Missing)
			case len(v.Roles) == 1:
				p.Linef("yes, by role %s", v.Roles[0])
			default:
				p.Linef("yes, by roles %s together", strings.Join(v.Roles, ", "))
			}
		},
		Fields: func(p *printer.Printer) {
			p.Field("Allowed", v.Allowed)
			p.Field("Roles", v.Roles)
			p.Quoted("Missing", v.Missing)
			if v.Suspended {
				p.Field("Suspended", true)
			}
		},
		Table: func() (header []string, rows [][]string) {
			header = []string{"allowed", "roles", "missing"}
			row := []string{fmt.Sprint(v.Allowed), strings.Join(v.Roles, ", "), v.Missing}
			if v.Suspended {
				header, row = append(header, "suspended"), append(row, "true")
			}
			return header, [][]string{row}
		},
	}
}

// rightsOf finds out whether a user has a right, from its roles, as the server does.
func rightsOf(ctx context.Context, s *cli.Session, user string, right authpb.Permission_Type, asked permission.Range) (verdict, error) {
	held, err := rights.HeldBy(ctx, pb.NewAuthClient(s.Store.Conn), user)
	if errors.Is(err, rpctypes.ErrUserNotFound) {
		return verdict{}, &exit.Failure{Code: exit.NotFound, Err: err, Hint: cli.UserNotFoundHint}
	}
	if err != nil {
		return verdict{}, err
	}
	if held.IsRoot() {
		return verdict{Allowed: true, Roles: []string{rights.RootName}}, nil
	}
	v := verdict{Allowed: true}
	for _, needed := range []struct {
		verb      string
		other     authpb.Permission_Type
		permitted []permission.Permission
	}{{"read", authpb.WRITE, held.Read}, {"write", authpb.READ, held.Write}} {
		if right == needed.other {
			continue
		}
		roles, gap := asked.CoveredBy(needed.permitted)
		if gap != nil {
			return verdict{Roles: []string{}, Missing: needed.verb + " " + rights.Describe(*gap)}, nil
		}
		v.Roles = append(v.Roles, roles...)
	}
	slices.Sort(v.Roles)
	v.Roles = slices.Compact(v.Roles)
	return v, nil
}
