// Package cluster implements the commands that administer a cluster: member, move-leader, endpoint, alarm, defrag,
// downgrade and follow.
package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
)

// MemberCommand returns the command member.
func MemberCommand(a *cli.App) *cobra.Command {
	return cli.Family(&cobra.Command{
		Use:     "member",
		Short:   "Manage members: list, add, promote, update, remove",
		Example: "{{program}} member list -w table",
	}, memberListCommand(a), memberAddCommand(a), memberPromoteCommand(a), memberUpdateCommand(a), memberRemoveCommand(a))
}

func memberListCommand(a *cli.App) *cobra.Command {
	var consistency string
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the members with their names and addresses",
		Long: `List the members of the cluster. The simple format has the same columns as -w
table. A member is "unstarted" until its first start.`,
		Example: `
{{program}} member list -w table
{{program}} member list --consistency=s   # works without quorum`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			serializable, err := cli.ParseConsistency(consistency)
			if err != nil {
				return err
			}
			var opts []clientv3.OpOption
			if serializable {
				opts = append(opts, clientv3.WithSerializable())
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				r, err := s.MemberList(ctx, opts...)
				if err != nil {
					return err
				}
				return a.Print(cmd, memberListOutput((*pb.MemberListResponse)(r), a.Hex))
			})
		},
	}
	cmd.Flags().StringVar(&consistency, "consistency", "l", "l: linearizable; s: serializable, which works without quorum")
	cli.CompleteValues(cmd, "consistency", "l", "s")
	return cmd
}

func memberAddCommand(a *cli.App) *cobra.Command {
	var peerURLs string
	var learner bool
	cmd := &cobra.Command{
		Use:   "add <name>",
		Short: "Add a member, and print the settings to start it with",
		Long: `Add a member to the cluster, and print the settings to start it with, on an empty
data directory. It counts toward the quorum immediately, even before it has started.
To avoid that, add it with --learner and promote it when it has caught up.

Under the name kvorum, the output also has the settings that should be equal on all
members, such as the quota and the backup destination, but no passwords.

"kvorum server --join" does all of this automatically.`,
		Example: `
{{program}} member add m4 --peer-urls=http://10.0.0.4:2380 --learner
{{program}} member promote 8e9e05c52164694d`,
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case len(args) < 1:
				return exit.BadArgsf("member name not provided")
			case len(args) > 1:
				complaint := "too many arguments"
				for _, arg := range args {
					if strings.HasPrefix(arg, "http") {
						complaint += fmt.Sprintf(", did you mean --peer-urls=%s", arg)
					}
				}
				return exit.BadArgsf("%s", complaint)
			case peerURLs == "":
				return exit.BadArgsf("member peer urls not provided")
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				add := s.MemberAdd
				if learner {
					add = s.MemberAddAsLearner
				}
				var settings []config.EqualSetting
				if a.Called != cli.Etcdctl && !cli.WantsJSON(cmd) {
					settings = settingsOf(ctx, cmd, s) // first, because adding a voter may cost the quorum
				}
				r, err := add(ctx, strings.Split(peerURLs, ","))
				if err != nil {
					return err
				}
				return a.Print(cmd, memberAddOutput((*pb.MemberAddResponse)(r), args[0], settings))
			})
		},
	}
	cmd.Flags().StringVar(&peerURLs, "peer-urls", "", "peer URLs of the new member, separated by commas")
	cmd.Flags().BoolVar(&learner, "learner", false, "add it as a non-voting member")
	return cmd
}

// settingsOf returns the settings that a new member should share with the one that responds, unless they are defaults.
// It returns none for a server without the HTTP API, such as etcd.
func settingsOf(ctx context.Context, cmd *cobra.Command, s *cli.Session) []config.EqualSetting {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout/3) // leave time for the request that matters
	defer cancel()
	var details apiclient.MemberDetails
	if _, err := s.Request(ctx, apiclient.Request{Path: "member"}, &details); err != nil {
		return nil
	}
	values := map[string]any{}
	for _, one := range details.Settings {
		values[one.Name] = one.Value
	}
	all, warning := config.SelectEqualSettings(values)
	if warning != "" {
		cmd.PrintErrln("Warning:", warning)
	}
	return config.ChangedEqualSettings(all)
}

func memberPromoteCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "promote <id>",
		Short:   "Promote a learner to a voting member",
		Long:    `Promote a learner to a voting member. This is rejected until the learner has caught up.`,
		Example: "{{program}} member promote 8e9e05c52164694d",
		RunE: func(cmd *cobra.Command, args []string) error {
			find, err := member(a, args)
			if err != nil {
				return err
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				id, err := find(ctx, s.Client)
				if err != nil {
					return err
				}
				r, err := s.MemberPromote(ctx, id)
				if err != nil {
					return err
				}
				return a.Print(cmd, memberChangeOutput((*pb.MemberPromoteResponse)(r), id, "promoted in"))
			})
		},
	}
}

func memberUpdateCommand(a *cli.App) *cobra.Command {
	var peerURLs string
	cmd := &cobra.Command{
		Use:     "update <id>",
		Short:   "Change the peer URLs of a member",
		Example: "{{program}} member update 8e9e05c52164694d --peer-urls=http://10.0.0.5:2380",
		RunE: func(cmd *cobra.Command, args []string) error {
			find, err := member(a, args)
			if err != nil {
				return err
			}
			if peerURLs == "" {
				return exit.BadArgsf("member peer urls not provided")
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				id, err := find(ctx, s.Client)
				if err != nil {
					return err
				}
				r, err := s.MemberUpdate(ctx, id, strings.Split(peerURLs, ","))
				if err != nil {
					return err
				}
				return a.Print(cmd, memberChangeOutput((*pb.MemberUpdateResponse)(r), id, "updated in"))
			})
		},
	}
	cmd.Flags().StringVar(&peerURLs, "peer-urls", "", "new peer URLs, separated by commas")
	return cmd
}

func memberRemoveCommand(a *cli.App) *cobra.Command {
	var ifExists bool
	cmd := &cobra.Command{
		Use:   "remove <id>",
		Short: "Remove a member permanently",
		Long: `Remove a member. Its process exits, and its data directory cannot be used again: to
replace the member, add a new one with an empty data directory.

Instead of the ID, kvorum also accepts the name of the member.`,
		Example: "{{program}} member remove 8e9e05c52164694d",
		RunE: func(cmd *cobra.Command, args []string) error {
			find, err := member(a, args)
			if err != nil {
				return err
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				id, err := find(ctx, s.Client)
				var r *clientv3.MemberRemoveResponse
				if err == nil {
					r, err = s.MemberRemove(ctx, id)
				}
				if ifExists && (errors.Is(err, errNoMember) || errors.Is(err, rpctypes.ErrMemberNotFound)) {
					return a.Print(cmd, printer.Output{
						JSON: cli.Object{}, Simple: func(p *printer.Printer) { p.Linef("%s is not a member.", printer.Cell(args[0])) },
					})
				}
				if err != nil {
					return err
				}
				return a.Print(cmd, memberChangeOutput((*pb.MemberRemoveResponse)(r), id, "removed from"))
			})
		},
	}
	if a.Called != cli.Etcdctl {
		cmd.Flags().BoolVar(&ifExists, "if-exists", false, "succeed if there is no such member")
	}
	return a.Confirm(cmd, cli.About("Remove the member %s from the cluster?"))
}

var errNoMember = errors.New("no member has the ID or name")

// member returns a function that finds the ID of the member that an argument means: its name or its ID or, for etcdctl,
// only the ID.
func member(a *cli.App, args []string) (func(context.Context, *clientv3.Client) (uint64, error), error) {
	id, err := memberID(args)
	if a.Called == cli.Etcdctl || len(args) != 1 || args[0] == "" { // a member has no name until its first start
		return func(context.Context, *clientv3.Client) (uint64, error) { return id, nil }, err
	}
	return func(ctx context.Context, c *clientv3.Client) (uint64, error) {
		list, err := c.MemberList(ctx)
		if err != nil {
			return 0, err
		}
		return findMember(list.Members, args[0])
	}, nil
}

// findMember returns the ID of the member with a name, or else parses the name as a hexadecimal ID. Names take
// precedence, because some, such as db1 and cafe, are also valid IDs.
func findMember(all []*pb.Member, called string) (uint64, error) {
	var named []string
	for _, m := range all {
		if m.Name == called {
			named = append(named, printer.HexID(m.ID))
		}
	}
	if len(named) > 1 {
		return 0, &exit.Failure{
			Code: exit.Error,
			Err:  fmt.Errorf("%d members have the name %q: %s", len(named), called, strings.Join(named, ", ")),
			Hint: "Use the ID instead of the name: {{program}} member list",
		}
	}
	if len(named) == 1 {
		called = named[0]
	}
	id, err := strconv.ParseUint(called, 16, 64)
	if err != nil {
		return 0, fmt.Errorf("%w %q: see the command \"member list\"", errNoMember, called)
	}
	return id, nil
}

func memberID(args []string) (uint64, error) {
	if len(args) != 1 {
		return 0, exit.BadArgsf("member ID is not provided")
	}
	id, err := strconv.ParseUint(args[0], 16, 64)
	if err != nil {
		return 0, exit.BadArgsf("bad member ID arg (%v), expecting ID in Hex", err)
	}
	return id, nil
}

// MoveLeaderCommand returns the command move-leader.
func MoveLeaderCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "move-leader <id>",
		Short: "Transfer leadership to another member",
		Long: `Transfer leadership to a member. The endpoints must include the current leader.

Instead of the ID, kvorum also accepts the name of the member.`,
		Example: "{{program}} move-leader 8e9e05c52164694d --endpoints=10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return exit.BadArgsf("move-leader command needs 1 argument")
			}
			find, err := member(a, args)
			if err != nil {
				_, err := strconv.ParseUint(args[0], 16, 64)
				return exit.BadArgsf("%v", err)
			}
			cfg, err := a.Config(cmd)
			if err != nil {
				return err
			}
			var failure error                           // the first error at an endpoint that may be the leader
			waitEnd := time.Now().Add(a.CommandTimeout) // endpoints that refuse connections share one wait
			for _, endpoint := range cfg.Endpoints {
				one := a.Only(cfg, endpoint)
				found := false
				err := a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
					status, err := s.Status(ctx, endpoint)
					if err != nil || status.Leader != status.Header.MemberId {
						return err
					}
					found = true
					to, err := find(ctx, s.Client)
					if err != nil {
						return err
					}
					r, err := s.MoveLeader(ctx, to)
					if err != nil {
						return err
					}
					return a.Print(cmd, moveLeaderOutput((*pb.MoveLeaderResponse)(r), status.Leader, to))
				}, cli.Needs(rights.Maintain), cli.To(one), cli.StartupWait(time.Until(waitEnd)))
				rejected := err != nil && !cli.NoResponse(err)
				if found || rejected {
					return err
				}
				failure = cmp.Or(failure, err)
			}
			if failure != nil {
				return failure
			}
			return exit.BadArgsf("no leader endpoint given at %v", cfg.Endpoints)
		},
	}
}
