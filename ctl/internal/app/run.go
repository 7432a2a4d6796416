package app

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/ctl/internal/exit"
)

// Run executes root, prints its error, if any, and returns the exit code.
func Run(ctx context.Context, root *cobra.Command) int {
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		return int(exit.OK)
	}
	var f *exit.Failure
	if !errors.As(err, &f) {
		f = &exit.Failure{Code: exit.Error, Err: err}
	}
	if f.Err != nil {
		fmt.Fprintln(cmd.ErrOrStderr(), "Error:", f.Err)
	}
	if f.Hint == "" && f.Code == exit.BadArgs && cmd.HasParent() {
		f.Hint = fmt.Sprintf("Run '%s --help' for usage.", cmd.CommandPath())
	}
	if f.Hint == "" && errors.Is(err, syscall.ENOSPC) {
		f.Hint = "The disk is full. Free space on it, or choose a path on another disk, and run the command again."
	}
	if f.Hint != "" {
		fmt.Fprintln(cmd.ErrOrStderr(), strings.ReplaceAll(f.Hint, cli.Program, root.Name()))
	}
	return f.ExitCode(root.Name())
}
