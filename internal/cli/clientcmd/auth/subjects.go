package auth

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
)

// subjects are the flags that name services, queues, locks, reports and releases instead of keys.
type subjects struct{ services, queues, locks, reports, releases []string }

func (s *subjects) register(fs *pflag.FlagSet) {
	fs.StringArrayVar(&s.services, "service", nil, "the keys of a service, instead of <key>; can be repeated")
	fs.StringArrayVar(&s.queues, "queue", nil, "the keys of a queue, instead of <key>; can be repeated")
	fs.StringArrayVar(&s.locks, "lock", nil, "the keys of a lock or election, instead of <key>; can be repeated")
	fs.StringArrayVar(&s.reports, "reports", nil, "the sync reports of a folder, instead of <key>; can be repeated")
	fs.StringArrayVar(&s.releases, "releases", nil, "the releases of a folder, instead of <key>; can be repeated")
}

func (s *subjects) given() bool {
	return len(s.services)+len(s.queues)+len(s.locks)+len(s.reports)+len(s.releases) > 0
}

// parse returns the subjects that the flags name. keys are the arguments after the role and the permission.
func (s *subjects) parse(keys []string, flags keyArgs, warnings io.Writer) (all []rights.Subject, err error) {
	if len(keys) > 0 || flags.fromKey {
		return nil, exit.BadArgsf("--releases, --reports, --service, --queue and --lock cannot be combined with a key or --from-key")
	}
	for _, flag := range []struct {
		kind  rights.Kind
		names []string
	}{{rights.Services, s.services}, {rights.Queues, s.queues}, {rights.Locks, s.locks}} {
		for _, name := range flag.names {
			selected, err := flag.kind.Select(name, flags.prefix, warnings)
			if err != nil {
				return nil, exit.BadArgsf("%w", err)
			}
			all = append(all, selected.Subject)
		}
	}
	for _, folder := range s.reports {
		if folder == "" {
			return nil, exit.BadArgsf("--reports is empty")
		}
		all = append(all, rights.Reports(machines.AsFolder(folder)))
	}
	for _, folder := range s.releases {
		if folder == "" {
			return nil, exit.BadArgsf("--releases is empty")
		}
		all = append(all, rights.Releases(machines.AsFolder(folder)))
	}
	return all, nil
}

// grantSubjects grants a role a permission on each range of the subjects.
func grantSubjects(a *cli.App, cmd *cobra.Command, role string, right authpb.Permission_Type, all []rights.Subject) error {
	return changeUsers(a, cmd, fmt.Sprintf("Role %s updated", role), all, func(
		c pb.AuthClient, ctx context.Context, all []rights.Subject, _ ...grpc.CallOption,
	) (last *pb.AuthRoleGrantPermissionResponse, err error) {
		for _, s := range all {
			for _, r := range s.Ranges {
				perm := &authpb.Permission{PermType: right, Key: []byte(r.From), RangeEnd: []byte(r.To)}
				last, err = c.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: perm})
				if err != nil {
					return nil, err
				}
			}
		}
		return last, nil
	})
}

// revokeSubjects revokes the permissions of a role on the ranges of the subjects. If the role has none for one of
// them, it revokes the others and returns an error.
func revokeSubjects(a *cli.App, cmd *cobra.Command, role string, all []rights.Subject) error {
	var titles []string
	for _, s := range all {
		titles = append(titles, s.Title)
	}
	text := fmt.Sprintf("Permission of %s is revoked from role %s", strings.Join(titles, ", "), role)
	return changeUsers(a, cmd, text, all, func(
		c pb.AuthClient, ctx context.Context, all []rights.Subject, _ ...grpc.CallOption,
	) (last *pb.AuthRoleRevokePermissionResponse, err error) {
		var missing []string
		for _, s := range all {
			before := last
			for _, r := range s.Ranges {
				request := &pb.AuthRoleRevokePermissionRequest{Role: role, Key: []byte(r.From), RangeEnd: []byte(r.To)}
				response, err := c.RoleRevokePermission(ctx, request)
				if err == nil {
					last = response
				} else if !kvstore.Is(err, rpctypes.ErrPermissionNotGranted) {
					return nil, err
				}
			}
			if last == before {
				missing = append(missing, s.Title)
			}
		}
		if len(missing) > 0 {
			return nil, fmt.Errorf("%s: %w", strings.Join(missing, ", "), rpctypes.ErrPermissionNotGranted)
		}
		return last, nil
	})
}
