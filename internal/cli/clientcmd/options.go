package clientcmd

import (
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
)

func optionsCommand(*cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "options",
		Short: "Show the flags, environment variables and exit codes of all client commands",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			shown := pflag.NewFlagSet("", pflag.ContinueOnError)
			cmd.Root().PersistentFlags().VisitAll(func(f *pflag.Flag) {
				visible := *f
				visible.Hidden = false
				shown.AddFlag(&visible)
			})
			_, err := fmt.Fprintf(cmd.OutOrStdout(),
				"Flags of all client commands:\n\n%s\nEach flag can also be set by an environment variable: --dial-timeout by KVORUM_DIAL_TIMEOUT or\nETCDCTL_DIAL_TIMEOUT. Flags take precedence over KVORUM_*, which overrides ETCDCTL_*.\n\n"+
					"With KVORUM_CONFIRM=true, destructive commands ask for confirmation on a terminal.\n\nExit codes:\n\n%s\n",
				cli.FlagUsages(shown), cli.Indent(exit.Help))
			return err
		},
	}
}
