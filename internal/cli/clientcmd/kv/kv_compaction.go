package kv

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/rights"
)

// CompactionCommand returns the command compaction.
func CompactionCommand(a *cli.App) *cobra.Command {
	var physical bool
	cmd := cli.Narrated(&cobra.Command{
		Use:     "compaction <revision>",
		Aliases: []string{"compact"},
		Short:   "Compact the history: delete old versions of keys",
		Long: `Delete the history before a revision. The state at that revision and everything
later is kept. Reads and watches of earlier revisions fail afterwards, for all keys
and users. The command requires the role system:maintain.`,
		Example: `
{{program}} compaction 4711
{{program}} compaction --physical 4711   # wait until the versions are deleted`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return exit.BadArgsf("compaction command needs 1 argument")
			}
			rev, err := strconv.ParseInt(args[0], 10, 64)
			if err != nil {
				return &exit.Failure{Code: exit.Error, Err: err, Hint: "The revision must be a number, such as \"Revision\" in the output of get -w fields."}
			}
			var opts []clientv3.CompactOption
			if physical {
				opts = append(opts, clientv3.WithCompactPhysical())
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				if _, err := s.Compact(ctx, rev, opts...); err != nil {
					return err
				}
				cli.SetResult(cmd, cli.Object{"revision": rev})
				// The same text in all other formats, as in etcdctl.
				_, err := fmt.Fprintln(cmd.OutOrStdout(), "compacted revision", rev)
				return err
			}, cli.Needs(rights.Maintain))
		},
	})
	cmd.Flags().BoolVar(&physical, "physical", false, "wait until the old versions are deleted from disk")
	return a.Confirm(cmd, cli.About("Discard the history before revision %s?"))
}
