package app

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/ctl/internal/exit"
)

// Family adds subcommands to cmd, which reports unknown ones.
func Family(cmd *cobra.Command, subs ...*cobra.Command) *cobra.Command {
	cmd.AddCommand(subs...)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return cmd.Help()
		}
		return UnknownCommand(cmd, args[0])
	}
	return cmd
}

func UnknownCommand(cmd *cobra.Command, name string) *exit.Failure {
	// Cobra sets this only if it reports the unknown command itself.
	if cmd.SuggestionsMinimumDistance == 0 {
		cmd.SuggestionsMinimumDistance = 2
	}
	hint := fmt.Sprintf("Run '%s --help' for usage.", cmd.CommandPath())
	near := cmd.SuggestionsFor(name)
	for _, other := range cmd.Commands() {
		if slices.Contains(other.SuggestFor, name) { // better than names that are only similar
			near = []string{other.Name()}
			if other.Flags().Lookup(name) != nil {
				near[0] += " --" + name
			}
		}
	}
	if len(near) > 0 {
		hint = fmt.Sprintf("Did you mean %s? %s", strings.Join(near, " or "), hint)
	}
	return &exit.Failure{
		Code: exit.Usage,
		Err:  fmt.Errorf("unknown command %q for %q", name, cmd.CommandPath()),
		Hint: hint,
	}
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

// AtMost is cobra.MaximumNArgs with our exit code.
func AtMost(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) > n {
			return exit.BadArgsf("%s takes at most %d argument, got %d", cmd.Name(), n, len(args))
		}
		return nil
	}
}

// Between is cobra.RangeArgs with our exit code.
func Between(least, most int, what string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) < least || len(args) > most {
			return exit.BadArgsf("%s takes %s, got %q", cmd.Name(), what, strings.Join(args, " "))
		}
		return nil
	}
}
