package cli

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/tty"
)

// A Confirmation is the flag --yes of a command that deletes many things at once, or whose effect cannot be undone.
type Confirmation struct {
	yes bool
}

// Register adds the flag to a command.
func (c *Confirmation) Register(cmd *cobra.Command) {
	cmd.Flags().BoolVarP(&c.yes, "yes", "y", false, "do not prompt for confirmation")
}

// Asks reports whether Ask would prompt.
func (c *Confirmation) Asks(cmd *cobra.Command) bool {
	return !c.yes && tty.TerminalInput(cmd) != nil
}

// Ask returns an error if the command prompts, and the user declines.
func (c *Confirmation) Ask(cmd *cobra.Command, question string) error {
	if !c.Asks(cmd) {
		return nil
	}
	return tty.Confirm(cmd, question)
}

// A Question returns what to ask before a command runs, or "" if these arguments need no confirmation.
type Question func(args []string) string

// About returns a question with one verb for each argument. The command itself rejects other numbers of arguments.
func About(format string) Question {
	return func(args []string) string {
		if len(args) != strings.Count(format, "%") {
			return ""
		}
		values := make([]any, len(args))
		for i, arg := range args {
			values[i] = arg
		}
		return fmt.Sprintf(format, values...)
	}
}

// If returns a question that is asked only if a boolean flag is set.
func (q Question) If(flag *bool) Question {
	return func(args []string) string {
		if !*flag {
			return ""
		}
		return q(args)
	}
}

// Confirm makes a command ask the first of the questions that applies before it runs, and returns the command. It asks
// only if the user has set KVORUM_CONFIRM, because scripts run on terminals too. etcdctl never asks.
func (a *App) Confirm(cmd *cobra.Command, questions ...Question) *cobra.Command {
	if a.Called == Etcdctl {
		return cmd
	}
	var c Confirmation
	c.Register(cmd)
	cmd.Flag("yes").Usage += ", even with KVORUM_CONFIRM=true"
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		value := cmp.Or(os.Getenv("KVORUM_CONFIRM"), "false")
		enabled, err := strconv.ParseBool(value)
		if err != nil {
			return exit.BadArgsf("KVORUM_CONFIRM must be true or false, not %q", value)
		}
		if !enabled {
			return nil
		}
		for _, q := range questions {
			if text := q(args); text != "" {
				return c.Ask(cmd, text)
			}
		}
		return nil
	}
	return cmd
}
