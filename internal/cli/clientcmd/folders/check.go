package folders

import (
	"context"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli/clientcmd/child"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

// runCheck runs the command of --check on a temporary directory with the files that the folder would have.
func (f applyFlags) runCheck(ctx context.Context, cmd *cobra.Command, stored *reader, changes []plan.Change) error {
	if f.check == "" {
		return nil
	}
	values := map[string][]byte{}
	err := stored.withNewest(ctx, func(now plan.Target) error {
		clear(values)
		for k, err := range now.Keys {
			if err != nil {
				return err
			}
			values[k.Name[len(now.Prefix):]] = k.Value
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, c := range changes {
		if name := c.Key[len(stored.prefix):]; c.Delete {
			delete(values, name)
		} else {
			values[name] = c.Value
		}
	}
	dir, err := os.MkdirTemp("", "kvorum-check-")
	if err == nil {
		defer os.RemoveAll(dir)
		files := folder.Of(values)
		files.Dotfiles = f.input.dotfiles
		_, err = folder.Write(dir, files, nil)
	}
	if err != nil {
		return &exit.Failure{Code: exit.IO, Err: fmt.Errorf("writing the files for --check: %w", err)}
	}

	output, hint := f.input.hider.checkOutput(cmd.ErrOrStderr())
	command, _ := child.CheckCommand(f.check, dir) // validate has accepted it
	var guard child.Guard
	defer guard.Close()
	err = guard.Run(ctx, child.Command{Args: []string{"sh", "-c", command}, Stdout: output, Stderr: output})
	if err != nil && ctx.Err() == nil {
		return &exit.Failure{Code: exit.InvalidInput, Err: fmt.Errorf("the check failed: %w", err), Hint: "Nothing was changed." + hint}
	}
	return ctx.Err()
}
