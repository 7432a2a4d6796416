package cli

import (
	"context"

	"github.com/spf13/cobra"
)

// listWord is the subcommand with which commands such as member list things.
const listWord = "list"

// An Exists reports whether there is something with a name.
type Exists func(ctx context.Context, s *Session, name string) (bool, error)

// Listing lets a command that lists things when it has no argument also do so with the argument "list", and returns the
// command. If the command takes a name, exists must not be nil: something that is called "list" takes precedence,
// provided that the user may read it.
func (a *App) Listing(cmd *cobra.Command, exists Exists) *cobra.Command {
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) != 1 || args[0] != listWord {
			return run(cmd, args)
		}
		named := false
		if exists != nil {
			err := a.Connect(cmd, func(ctx context.Context, s *Session) (err error) {
				if named, err = exists(ctx, s, listWord); IsDenial(err) {
					named, err = false, nil
				}
				return err
			})
			if err != nil {
				return err
			}
		}
		if named {
			return run(cmd, args)
		}
		return run(cmd, nil)
	}
	return cmd
}
