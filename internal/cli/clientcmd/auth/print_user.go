package auth

import (
	"fmt"
	"strconv"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/permission"
)

// changeOutput returns the output of a command whose response contains only a header.
func changeOutput(r printer.Response, text string) printer.Output {
	return printer.Output{
		Message: r,
		Simple:  func(p *printer.Printer) { p.Linef("%s", text) },
		Fields:  func(p *printer.Printer) { p.Header(r.GetHeader()) },
	}
}

func authStatusOutput(r *pb.AuthStatusResponse) printer.Output {
	return printer.Output{
		Message: r,
		Simple: func(p *printer.Printer) {
			p.Linef("Authentication Status: %v", r.GetEnabled())
			p.Linef("AuthRevision: %d", r.GetAuthRevision())
		},
		OwnFields: func(p *printer.Printer) {
			p.Header(r.GetHeader())
			p.Field("Enabled", r.GetEnabled())
			p.Field("AuthRevision", r.GetAuthRevision())
		},
		Table: func() (header []string, rows [][]string) {
			return []string{"enabled", "revision"}, [][]string{{strconv.FormatBool(r.GetEnabled()), strconv.FormatUint(r.GetAuthRevision(), 10)}}
		},
	}
}

func userOutput(r *pb.AuthUserGetResponse, name string) printer.Output {
	return printer.Output{
		Message: r,
		Simple: func(p *printer.Printer) {
			p.Linef("User: %s", name)
			p.Linef("%s", strings.Join(append([]string{"Roles:"}, r.GetRoles()...), " "))
		},
		OwnFields: func(p *printer.Printer) {
			p.Header(r.GetHeader())
			names(p, "Roles", r.GetRoles())
		},
		Table: func() (header []string, rows [][]string) {
			return []string{"user", "roles"}, [][]string{{name, strings.Join(r.GetRoles(), ", ")}}
		},
	}
}

// userDetailOutput returns the output that lists the permissions of each of a user's roles.
func userDetailOutput(name string, names []string, roles []*pb.AuthRoleGetResponse) printer.Output {
	type role struct {
		Role string               `json:"role"`
		Perm []*authpb.Permission `json:"perm"`
	}
	all := []role{}
	for i, r := range roles {
		all = append(all, role{names[i], append([]*authpb.Permission{}, r.GetPerm()...)})
	}
	return printer.Output{
		JSON: struct {
			User  string `json:"user"`
			Roles []role `json:"roles"`
		}{name, all},
		Simple: func(p *printer.Printer) {
			p.Linef("User: %s", name)
			for i, r := range roles {
				p.Linef("")
				roleOutput(r, names[i]).Simple(p)
			}
		},
		Fields: func(p *printer.Printer) {
			p.Quoted("User", name)
			for _, r := range all {
				p.Quoted("Role", r.Role)
				permissions(p, r.Perm)
			}
		},
		Table: func() (header []string, rows [][]string) {
			for _, r := range all {
				for _, row := range permissionRows(r.Perm) {
					rows = append(rows, append([]string{r.Role}, row...))
				}
				if len(r.Perm) == 0 {
					rows = append(rows, []string{r.Role, "", ""})
				}
			}
			return []string{"role", "right", "keys"}, rows
		},
	}
}

func userListOutput(r *pb.AuthUserListResponse) printer.Output {
	return printer.Output{
		Message: r,
		Simple:  lines(r.GetUsers()),
		OwnFields: func(p *printer.Printer) {
			p.Header(r.GetHeader())
			names(p, "Users", r.GetUsers())
		},
		Table: column("user", r.GetUsers()),
	}
}

func roleListOutput(r *pb.AuthRoleListResponse) printer.Output {
	return printer.Output{
		Message: r,
		Simple:  lines(r.GetRoles()),
		Fields: func(p *printer.Printer) {
			p.Header(r.GetHeader())
			names(p, "Roles", r.GetRoles())
		},
		Table: column("role", r.GetRoles()),
	}
}

// names writes a line of the fields format with several values.
func names(p *printer.Printer, title string, names []string) {
	fmt.Fprintf(p, "%q :", title)
	for _, name := range names {
		fmt.Fprintf(p, " %q", name)
	}
	p.Linef("")
}

func lines(names []string) func(*printer.Printer) {
	return func(p *printer.Printer) {
		for _, name := range names {
			p.Name(name)
		}
	}
}

func column(title string, names []string) func() (header []string, rows [][]string) {
	return func() (header []string, rows [][]string) {
		for _, name := range names {
			rows = append(rows, []string{name})
		}
		return []string{title}, rows
	}
}

func roleOutput(r *pb.AuthRoleGetResponse, name string) printer.Output {
	return printer.Output{
		Message: r,
		Simple: func(p *printer.Printer) {
			p.Linef("Role %s", name)
			for _, right := range []struct {
				title string
				other authpb.Permission_Type
			}{{"KV Read:", authpb.WRITE}, {"KV Write:", authpb.READ}} {
				p.Linef("%s", right.title)
				for _, permitted := range r.GetPerm() {
					if permitted.GetPermType() != right.other {
						p.Linef("\t%s", formatPermission(permitted))
					}
				}
			}
		},
		Fields: func(p *printer.Printer) {
			p.Header(r.GetHeader())
			permissions(p, r.GetPerm())
		},
		Table: func() (header []string, rows [][]string) {
			return []string{"right", "keys"}, permissionRows(r.GetPerm())
		},
	}
}

// permissions writes permissions in the fields format.
func permissions(p *printer.Printer, all []*authpb.Permission) {
	for _, permitted := range all {
		p.Linef("%q :  %s", "PermType", permitted.GetPermType())
		p.Quoted("Key", string(permitted.GetKey()))
		p.Quoted("RangeEnd", string(permitted.GetRangeEnd()))
	}
}

func permissionRows(all []*authpb.Permission) (rows [][]string) {
	for _, permitted := range all {
		key, end := permitted.GetKey(), permitted.GetRangeEnd()
		keys := rights.Describe(permission.RangeOf(key, end))
		if len(key) > 0 && string(end) == clientv3.GetPrefixRangeEnd(string(key)) {
			keys = "prefix " + printer.Excerpt(key)
		}
		rows = append(rows, []string{strings.ToLower(permitted.GetPermType().String()), keys})
	}
	return rows
}

func formatPermission(permitted *authpb.Permission) string {
	key, end := string(permitted.GetKey()), string(permitted.GetRangeEnd())
	switch {
	case end == "":
		return key
	case key != "" && end == clientv3.GetPrefixRangeEnd(key):
		return fmt.Sprintf("%s (prefix %s)", formatRange(key, end), key)
	}
	return formatRange(key, end)
}

// formatRange formats a range with an end as etcdctl does.
func formatRange(key, end string) string {
	if end == "\x00" {
		return fmt.Sprintf("[%s, <open ended>", key)
	}
	return fmt.Sprintf("[%s, %s)", key, end)
}
