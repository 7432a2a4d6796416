package ctl

import (
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/ctl/internal/exit"
)

// hideGlobals removes the global flags from the help of each command.
func hideGlobals(root *cobra.Command) {
	fs := root.PersistentFlags()
	fs.VisitAll(func(f *pflag.Flag) { f.Hidden = true })
	help := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		// For an unknown command, cobra would show the help of its parent.
		if names := cmd.Flags().Args(); root.Name() != Etcdctl && cmd.HasSubCommands() && len(names) > 0 {
			f := app.UnknownCommand(cmd, names[0])
			fmt.Fprintf(cmd.ErrOrStderr(), "Error: %v\n%s\n", f, f.Hint)
			return
		}
		help(cmd, args)
		if cmd.InheritedFlags().Lookup("endpoints") != nil || cmd == root {
			fmt.Fprintf(cmd.OutOrStdout(), "\nUse \"%s options\" for the flags of all client commands.\n", root.Name())
		}
	})
}

func optionsCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "options",
		Short:   "Show the flags, environment variables and exit codes of all client commands",
		GroupID: cli.GroupUtility,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			shown := pflag.NewFlagSet("", pflag.ContinueOnError)
			cmd.Root().PersistentFlags().VisitAll(func(f *pflag.Flag) {
				visible := *f
				visible.Hidden = false
				shown.AddFlag(&visible)
			})
			_, err := fmt.Fprintf(cmd.OutOrStdout(),
				"Flags of all client commands:\n\n%s\nEach flag can also be set by an environment variable: --dial-timeout by KVORUM_DIAL_TIMEOUT or\nETCDCTL_DIAL_TIMEOUT. Flags take precedence over KVORUM_*, which overrides ETCDCTL_*.\n\nExit codes:\n\n%s\n",
				shown.FlagUsages(), cli.Indent(exit.Help))
			return err
		},
	}
}
