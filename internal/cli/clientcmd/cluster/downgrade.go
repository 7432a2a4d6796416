package cluster

import (
	"context"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
)

// DowngradeCommand returns the command downgrade.
func DowngradeCommand(a *cli.App) *cobra.Command {
	return cli.Family(&cobra.Command{
		Use:   "downgrade",
		Short: "Lower the version of the API that the cluster reports: validate, enable, cancel",
		Long: `Lower the version of etcd's API that the cluster reports, by one minor version.

An etcd cluster also prepares its files for the older version. A kvorum cluster has
nothing to prepare, and its data directories cannot be read by etcd. To move to etcd,
save a snapshot and restore it there: each version from 3.4 on can read it.`,
		Example: `
{{program}} downgrade validate 3.6
{{program}} downgrade enable 3.6
{{program}} downgrade cancel`,
	},
		downgradeAction(a, "validate", "Check whether a version is a valid target", clientv3.DowngradeValidate),
		downgradeAction(a, "enable", "Report the API of an older version", clientv3.DowngradeEnable),
		downgradeAction(a, "cancel", "Report the served version again", clientv3.DowngradeCancel),
	)
}

func downgradeAction(a *cli.App, name, short string, action clientv3.DowngradeAction) *cobra.Command {
	use := name + " <version>"
	if action == clientv3.DowngradeCancel {
		use = name
	}
	return &cobra.Command{
		Use:   use,
		Short: short,
		RunE: func(cmd *cobra.Command, args []string) error {
			target := ""
			switch {
			case action == clientv3.DowngradeCancel: // arguments are ignored, as in etcdctl
			case len(args) == 0:
				return exit.BadArgsf("TARGET_VERSION not provided")
			case len(args) > 1:
				return exit.BadArgsf("too many arguments")
			case args[0] == "":
				return exit.BadArgsf("target version not provided")
			default:
				target = args[0]
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				r, err := s.Downgrade(ctx, action, target)
				if err != nil {
					return err
				}
				return a.Print(cmd, printer.Output{Message: (*pb.DowngradeResponse)(r), Simple: func(p *printer.Printer) {
					p.Linef("Downgrade %s success, cluster version %s", name, r.Version)
				}})
			})
		},
	}
}
