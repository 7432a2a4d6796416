package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/backups"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/rights"
)

// AlarmCommand returns the command alarm.
func AlarmCommand(a *cli.App) *cobra.Command {
	list := &cobra.Command{
		Use:     "list",
		Short:   "List the active alarms",
		Example: "{{program}} alarm list",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 0 {
				return exit.BadArgsf("alarm list command accepts no arguments")
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				r, err := s.AlarmList(ctx)
				if err != nil {
					return err
				}
				return a.Print(cmd, alarmOutput((*pb.AlarmResponse)(r)))
			})
		},
	}
	disarm := &cobra.Command{
		Use:   "disarm",
		Short: "Disarm all alarms",
		Long: `Disarm all alarms, and print those that were active. Remove the cause first: the
alarm NOSPACE returns with the next write if there is still no space.`,
		Example: "{{program}} alarm disarm",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 0 {
				return exit.BadArgsf("alarm disarm command accepts no arguments")
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				r, err := s.AlarmDisarm(ctx, &clientv3.AlarmMember{})
				if err != nil {
					return err
				}
				return a.Print(cmd, alarmOutput((*pb.AlarmResponse)(r)))
			}, cli.Needs(rights.Maintain))
		},
	}
	return cli.Family(&cobra.Command{
		Use:     "alarm",
		Short:   "Manage alarms: list, disarm",
		Example: "{{program}} alarm list",
	}, list, disarm)
}

// DefragCommand returns the command defrag.
func DefragCommand(a *cli.App) *cobra.Command {
	var cluster bool
	var dataDir string
	var defragment cli.Defragmenter
	cmd := cli.Narrated(&cobra.Command{
		Use:   "defrag",
		Short: "Defragment the store to free the disk space of deleted data",
		Example: `
{{program}} defrag
{{program}} defrag --cluster --command-timeout=1m`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if dataDir != "" {
				return backups.DefragmentOffline(cmd, defragment, dataDir)
			}
			cfg, err := a.Config(cmd)
			if err != nil {
				return err
			}
			endpoints, err := endpointsOf(a, cmd, cfg, cluster)
			if err != nil {
				return err
			}
			var failed error
			var results []cli.Object
			for _, endpoint := range endpoints {
				one := a.Only(cfg, endpoint)
				start := time.Now()
				err := a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
					_, err := s.Defragment(ctx, endpoint)
					return err
				}, cli.Needs(rights.Maintain), cli.To(one))
				took := time.Since(start)
				result := cli.Object{"endpoint": endpoint, "seconds": took.Seconds()}
				results = append(results, result)
				if err != nil {
					result["error"] = err.Error()
					fmt.Fprintf(cmd.ErrOrStderr(), "Failed to defragment etcd member[%s]. took %s. (%v)\n", endpoint, took, err)
					failed = err
					continue
				}
				fmt.Fprintf(cmd.OutOrStdout(), "Finished defragmenting etcd member[%s]. took %s\n", endpoint, took)
			}
			cli.SetResult(cmd, cli.Object{"members": cli.List(results)})
			return exit.Printed(failed)
		},
	})
	cmd.Flags().BoolVar(&cluster, "cluster", false, "defragment all members of the cluster, not only --endpoints")
	a.Hooks.Defragment.WhenSet(func(f cli.Defragmenter) {
		defragment = f
		cmd.Flags().StringVar(&dataDir, "data-dir", "", "defragment the data directory of a stopped server instead")
	})
	return cmd
}
