package cli

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
)

// Family adds subcommands to cmd, which reports unknown ones.
func Family(cmd *cobra.Command, subs ...*cobra.Command) *cobra.Command {
	cmd.AddCommand(subs...)
	cmd.RunE = ShowSubcommands
	return cmd
}

// ShowSubcommands is the RunE of a command that only has subcommands. It prints the help, or reports an unknown one.
func ShowSubcommands(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return cmd.Help()
	}
	return UnknownCommand(cmd, args)
}

// OneArg returns a check for a single argument.
func OneArg(what string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) != 1 {
			return exit.BadArgsf("%s takes one argument, a %s, got %d", cmd.Name(), what, len(args))
		}
		return nil
	}
}

// AtMost is cobra.MaximumNArgs with the exit code for invalid arguments.
func AtMost(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if n == 0 && len(args) > 0 {
			return exit.BadArgsf("%s takes no arguments, got %d", cmd.Name(), len(args))
		}
		if len(args) > n {
			return exit.BadArgsf("%s takes at most %s, got %d", cmd.Name(), printer.Plural(n, "argument", "arguments"), len(args))
		}
		return nil
	}
}

// Between is cobra.RangeArgs with the exit code for invalid arguments.
func Between(least, most int, what string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) < least || len(args) > most {
			return exit.BadArgsf("%s takes %s, got %q", cmd.Name(), what, strings.Join(args, " "))
		}
		return nil
	}
}
