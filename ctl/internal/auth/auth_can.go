package auth

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/ctl/internal/printer"
)

func authCanCommand(a *app.App) *cobra.Command {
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
			asked := keyRangeOf(key, end)
			if asked.to != "" && asked.to <= asked.from {
				return exit.BadArgsf("the range is empty: its end must be greater than its key")
			}
			cfg, err := a.Config(cmd)
			if err != nil {
				return err
			}
			return a.CallWith(cmd, cfg, func(ctx context.Context, c *clientv3.Client) error {
				v, err := rightsOf(ctx, c, args[0], authpb.Permission_Type(right), asked)
				if err != nil {
					return err
				}
				if isSuspended(ctx, a, cfg, args[0]) {
					v = verdict{Roles: []string{}, Missing: v.Missing, Suspended: true}
				}
				if err := a.Print(cmd, v.output()); err != nil {
					return err
				}
				if status, err := c.AuthStatus(ctx); err == nil && !status.Enabled {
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
	Roles   []string `json:"roles"`             // that permit it together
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
func rightsOf(ctx context.Context, c *clientv3.Client, user string, right authpb.Permission_Type, asked keyRange) (verdict, error) {
	r, err := c.UserGet(ctx, user)
	if errors.Is(err, rpctypes.ErrUserNotFound) {
		return verdict{}, &exit.Failure{Code: exit.NotFound, Err: err, Hint: app.UserNotFoundHint}
	}
	if err != nil {
		return verdict{}, err
	}
	if slices.Contains(r.Roles, rootName) {
		return verdict{Allowed: true, Roles: []string{rootName}}, nil
	}
	var read, write []permission
	for _, name := range r.Roles {
		role, err := getRole(ctx, c, name)
		if err != nil {
			return verdict{}, err
		}
		for _, permitted := range role.GetPerm() {
			p := permission{name, keyRangeOf(permitted.GetKey(), permitted.GetRangeEnd())}
			if permitted.GetPermType() != authpb.WRITE {
				read = append(read, p)
			}
			if permitted.GetPermType() != authpb.READ {
				write = append(write, p)
			}
		}
	}

	v := verdict{Allowed: true}
	for _, needed := range []struct {
		verb      string
		other     authpb.Permission_Type
		permitted []permission
	}{{"read", authpb.WRITE, read}, {"write", authpb.READ, write}} {
		if right == needed.other {
			continue
		}
		roles, gap := asked.coveredBy(needed.permitted)
		if gap != nil {
			return verdict{Roles: []string{}, Missing: needed.verb + " " + gap.String()}, nil
		}
		v.Roles = append(v.Roles, roles...)
	}
	slices.Sort(v.Roles)
	v.Roles = slices.Compact(v.Roles)
	return v, nil
}

// permission is a range of keys that a role permits to read or write.
type permission struct {
	role string
	keys keyRange
}

// keyRange is the keys from from up to, but not including, to. An empty to means that
// it has no end.
type keyRange struct{ from, to string }

func keyRangeOf(key, end []byte) keyRange {
	switch string(end) {
	case "":
		return keyRange{string(key), string(key) + "\x00"}
	case "\x00":
		return keyRange{from: string(key)}
	}
	return keyRange{string(key), string(end)}
}

// coveredBy returns the roles whose permissions cover r without a gap, or the first
// gap. Permissions that touch cover their ranges together.
func (r keyRange) coveredBy(permitted []permission) (roles []string, gap *keyRange) {
	covered := r.from // all of r before this key is covered
	for {
		// Of the permissions that include the key, the one with the greatest end.
		var best *permission
		gap := keyRange{covered, r.to}
		for i, p := range permitted {
			switch {
			case p.keys.from > covered:
				if gap.to == "" || p.keys.from < gap.to {
					gap.to = p.keys.from
				}
			case p.keys.to != "" && p.keys.to <= covered: // it ends before
			case best == nil || best.keys.to != "" && (p.keys.to == "" || p.keys.to > best.keys.to):
				best = &permitted[i]
			}
		}
		if best == nil {
			return nil, &gap
		}
		roles = append(roles, best.role)
		if covered = best.keys.to; covered == "" || r.to != "" && covered >= r.to {
			return roles, nil
		}
	}
}

func (r keyRange) String() string {
	switch {
	case r.to == r.from+"\x00":
		return printer.Cell([]byte(r.from))
	case r.to == "" && r.from <= "\x00":
		return "all keys"
	case r.to == "":
		return "from " + printer.Cell([]byte(r.from)) + " on"
	}
	return fmt.Sprintf("[%s, %s)", printer.Cell([]byte(r.from)), printer.Cell([]byte(r.to)))
}
