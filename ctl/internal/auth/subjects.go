package auth

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/internal/client/coord"
	"github.com/kvorum/kvorum/internal/client/lock"
	"github.com/kvorum/kvorum/internal/client/queue"
	"github.com/kvorum/kvorum/internal/client/services"
)

// subjects are the flags that name services, queues and locks instead of keys.
type subjects struct{ services, queues, locks []string }

func (s *subjects) register(fs *pflag.FlagSet) {
	fs.StringArrayVar(&s.services, "service", nil, "the keys of a service, instead of <key>; can be repeated")
	fs.StringArrayVar(&s.queues, "queue", nil, "the keys of a queue, instead of <key>; can be repeated")
	fs.StringArrayVar(&s.locks, "lock", nil, "the keys of a lock or election, instead of <key>; can be repeated")
}

func (s *subjects) given() bool { return len(s.services)+len(s.queues)+len(s.locks) > 0 }

// A subject is a service, a queue or a lock.
type subject struct {
	title  string // such as "service web"
	ranges []keyRange
}

// parse returns the subjects that the flags name. keys are the arguments after the role and the permission.
func (s *subjects) parse(keys []string, flags keyArgs) (all []subject, err error) {
	if len(keys) > 0 || flags != (keyArgs{}) {
		return nil, exit.BadArgsf("--service, --queue and --lock cannot be combined with a key, --prefix or --from-key")
	}
	prefix := func(p string) keyRange { return keyRange{p, coord.PrefixEnd(p)} }
	for _, name := range s.services {
		if err := services.CheckName("--service", name); err != nil {
			return nil, exit.BadArgsf("%w", err)
		}
		key, end := services.Range(name)
		all = append(all, subject{"service " + name, []keyRange{{key, end}}})
	}
	for _, name := range s.queues {
		if err := queue.CheckName(name); err != nil {
			return nil, exit.BadArgsf("--queue %q: the %w", name, err)
		}
		all = append(all, subject{"queue " + name, []keyRange{prefix(queue.PrefixOf(name))}})
	}
	for _, name := range s.locks {
		if name == "" {
			return nil, exit.BadArgsf("--lock is empty")
		}
		entries, clients := lock.Prefixes(name)
		all = append(all, subject{"lock " + name, []keyRange{prefix(entries), prefix(clients)}})
	}
	return all, nil
}

// grantSubjects grants a role a permission on each range of the subjects.
func grantSubjects(a *app.App, cmd *cobra.Command, role string, right authpb.Permission_Type, all []subject) error {
	return changeUsers(a, cmd, fmt.Sprintf("Role %s updated", role), all, func(
		c pb.AuthClient, ctx context.Context, all []subject, _ ...grpc.CallOption,
	) (last *pb.AuthRoleGrantPermissionResponse, err error) {
		for _, s := range all {
			for _, r := range s.ranges {
				perm := &authpb.Permission{PermType: right, Key: []byte(r.from), RangeEnd: []byte(r.to)}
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
func revokeSubjects(a *app.App, cmd *cobra.Command, role string, all []subject) error {
	var titles []string
	for _, s := range all {
		titles = append(titles, s.title)
	}
	text := fmt.Sprintf("Permission of %s is revoked from role %s", strings.Join(titles, ", "), role)
	return changeUsers(a, cmd, text, all, func(
		c pb.AuthClient, ctx context.Context, all []subject, _ ...grpc.CallOption,
	) (last *pb.AuthRoleRevokePermissionResponse, err error) {
		var missing []string
		for _, s := range all {
			before := last
			for _, r := range s.ranges {
				request := &pb.AuthRoleRevokePermissionRequest{Role: role, Key: []byte(r.from), RangeEnd: []byte(r.to)}
				response, err := c.RoleRevokePermission(ctx, request)
				if err == nil {
					last = response
				} else if !coord.Is(err, rpctypes.ErrPermissionNotGranted) {
					return nil, err
				}
			}
			if last == before {
				missing = append(missing, s.title)
			}
		}
		if len(missing) > 0 {
			return nil, fmt.Errorf("%s: %w", strings.Join(missing, ", "), rpctypes.ErrPermissionNotGranted)
		}
		return last, nil
	})
}
