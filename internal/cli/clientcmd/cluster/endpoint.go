package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/rights"
)

// EndpointCommand returns the command endpoint.
func EndpointCommand(a *cli.App) *cobra.Command {
	var cluster bool
	cmd := &cobra.Command{
		Use:        "endpoint",
		Short:      "Check endpoints: health, status, hashkv",
		SuggestFor: []string{"cluster-health"},
		Example: `
{{program}} endpoint health
{{program}} endpoint status --cluster -w table`,
	}
	cmd.PersistentFlags().BoolVar(&cluster, "cluster", false, "all members of the cluster, not only --endpoints")
	return cli.Family(cmd, healthCommand(a, &cluster), endpointStatusCommand(a, &cluster), hashCommand(a, &cluster))
}

// endpointsOf returns the configured endpoints, or with --cluster those that
// the members advertise.
func endpointsOf(a *cli.App, cmd *cobra.Command, cfg clientv3.Config, cluster bool) ([]string, error) {
	if !cluster {
		return cfg.Endpoints, nil
	}
	var endpoints []string
	err := a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		members, err := s.MemberList(ctx)
		if err != nil {
			return fmt.Errorf("failed to fetch endpoints from etcd cluster member list: %w", err)
		}
		for _, m := range members.Members {
			endpoints = append(endpoints, m.ClientURLs...)
		}
		return nil
	}, cli.To(cfg))
	return endpoints, err
}

// forEachEndpoint calls do for each endpoint in turn. Errors are printed with
// the format message, and the last one is returned as failed.
func forEachEndpoint(a *cli.App, cmd *cobra.Command, cluster bool, message string, do func(context.Context, *clientv3.Client, string) error, options ...cli.Option) (failed error, err error) {
	cfg, err := a.Config(cmd)
	if err != nil {
		return nil, err
	}
	endpoints, err := endpointsOf(a, cmd, cfg, cluster)
	if err != nil {
		return nil, err
	}
	for _, endpoint := range endpoints {
		one := a.Only(cfg, endpoint)
		err := a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
			return do(ctx, s.Client, endpoint)
		}, append(options, cli.To(one))...)
		if err != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), message, endpoint, err)
			failed = err
		}
	}
	return failed, nil
}

func healthCommand(a *cli.App, cluster *bool) *cobra.Command {
	return &cobra.Command{
		Use:   "health",
		Short: "Check that each endpoint can serve linearizable reads",
		Long: `Read a key from each endpoint, and list the alarms. An endpoint is healthy if the
read succeeds (or fails only for lack of permission) and no alarm applies to it; corruption
on another member does not count. If an endpoint is not healthy, the exit code is 1.`,
		Example: `
{{program}} endpoint health
{{program}} --endpoints=10.0.0.1:2379,10.0.0.2:2379 endpoint health -w table`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := a.Config(cmd)
			if err != nil {
				return err
			}
			endpoints, err := endpointsOf(a, cmd, cfg, *cluster)
			if err != nil {
				return err
			}
			all := make([]endpointHealth, len(endpoints))
			var checks sync.WaitGroup
			for i, endpoint := range endpoints {
				one := a.Only(cfg, endpoint)
				checks.Go(func() { all[i] = health(cmd.Context(), a, one, endpoint, cli.TerminalOf(cmd)) })
			}
			checks.Wait()
			if err := a.Print(cmd, healthOutput(all, cmd.ErrOrStderr())); err != nil {
				return err
			}
			for _, h := range all {
				if h.Error != "" {
					f := &exit.Failure{Code: exit.Error, Err: errors.New("unhealthy cluster")}
					if h.Error == rpctypes.ErrUserEmpty.Error() && a.Called != cli.Etcdctl {
						f.Err, f.Hint = errors.New("the health of the cluster is unknown"), "The server requires authentication: add --user NAME."
					}
					return f
				}
			}
			return nil
		},
	}
}

func health(ctx context.Context, a *cli.App, cfg clientv3.Config, endpoint string, notices io.Writer) endpointHealth {
	h := endpointHealth{Endpoint: endpoint}
	s, err := a.Open(ctx, cfg, cli.Notices(notices))
	if err != nil {
		h.Error = err.Error()
		return h
	}
	defer s.Close()
	ctx, cancel := context.WithTimeout(ctx, a.CommandTimeout)
	defer cancel()

	start := time.Now()
	_, err = s.Get(ctx, "health")
	h.Took = time.Since(start).String()
	// The server checks permissions with a linearizable read: it is healthy.
	if err != nil && !errors.Is(err, rpctypes.ErrPermissionDenied) {
		h.Error = err.Error()
		return h
	}
	alarms, err := s.AlarmList(ctx)
	active := concerning((*pb.AlarmResponse)(alarms))
	switch {
	case err != nil:
		h.Error = "Unable to fetch the alarm list"
	case len(active) > 0:
		h.Error = "Active Alarm(s): " + alarmNames(active)
	default:
		h.Health = true
	}
	return h
}

// concerning returns the alarms that concern the member that lists them, as its path /health does. The
// corruption of another member does not: that one serves no requests.
func concerning(r *pb.AlarmResponse) (active []*pb.AlarmMember) {
	for _, a := range r.GetAlarms() {
		if a.GetAlarm() != pb.AlarmType_CORRUPT || a.GetMemberID() == 0 || a.GetMemberID() == r.GetHeader().GetMemberId() {
			active = append(active, a)
		}
	}
	return active
}

// alarmNames returns the names of the alarms, each followed by a space as in
// etcdctl.
func alarmNames(alarms []*pb.AlarmMember) string {
	var names strings.Builder
	for _, alarm := range alarms {
		name, known := pb.AlarmType_name[int32(alarm.GetAlarm())]
		if !known {
			name = "UNKNOWN"
		}
		names.WriteString(name + " ")
	}
	return names.String()
}

func endpointStatusCommand(a *cli.App, cluster *bool) *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Print version, size, leader and Raft index of each endpoint",
		Long: `Print the status of each endpoint. The simple format has the same columns as
-w table.`,
		Example: `
{{program}} endpoint status -w table
{{program}} endpoint status --cluster -w json`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var all []endpointStatus
			failed, err := forEachEndpoint(a, cmd, *cluster, "Failed to get the status of endpoint %s (%v)\n",
				func(ctx context.Context, c *clientv3.Client, endpoint string) error {
					r, err := c.Status(ctx, endpoint)
					if err == nil {
						all = append(all, endpointStatus{endpoint, (*pb.StatusResponse)(r)})
					}
					return err
				})
			if err != nil {
				return err
			}
			if err := a.Print(cmd, statusOutput(all)); err != nil {
				return err
			}
			return exit.Printed(failed)
		},
	}
}

// hashesDiffer reports whether two members have different hashes of the same revisions.
func hashesDiffer(all []endpointHash) bool {
	type revisions struct{ last, compacted int64 }
	seen := map[revisions]uint32{}
	for _, e := range all {
		of := revisions{e.HashKV.GetHashRevision(), e.HashKV.GetCompactRevision()}
		if hash, ok := seen[of]; ok && hash != e.HashKV.GetHash() {
			return true
		}
		seen[of] = e.HashKV.GetHash()
	}
	return false
}

func hashCommand(a *cli.App, cluster *bool) *cobra.Command {
	var rev int64
	cmd := &cobra.Command{
		Use:   "hashkv",
		Short: "Print a hash of all keys and their history",
		Long: `Print a hash of all keys and their history up to a revision. It must be the same
on all members with the same compacted revision. Otherwise one of them is
corrupt, or they run different versions: compare them after an upgrade.`,
		Example: `
{{program}} endpoint hashkv --cluster
{{program}} endpoint hashkv --cluster --rev=4711`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var all []endpointHash
			failed, err := forEachEndpoint(a, cmd, *cluster, "Failed to get the hash of endpoint %s (%v)\n",
				func(ctx context.Context, c *clientv3.Client, endpoint string) error {
					r, err := c.HashKV(ctx, endpoint, rev)
					if err == nil {
						all = append(all, endpointHash{endpoint, (*pb.HashKVResponse)(r)})
					}
					return err
				}, cli.Needs(rights.Monitor))
			if err != nil {
				return err
			}
			if err := a.Print(cmd, hashOutput(all)); err != nil {
				return err
			}
			if hashesDiffer(all) {
				fmt.Fprintln(cmd.ErrOrStderr(), "The hashes differ. Members of different versions may compute different ones from the same data: compare them again when all run the same version.")
			}
			return failed
		},
	}
	cmd.Flags().Int64Var(&rev, "rev", 0, "hash the history up to this revision (0: the latest)")
	return cmd
}
