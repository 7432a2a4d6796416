package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/monitoring/logging"
)

// Run executes root, prints its error, if any, and returns the exit code.
func Run(ctx context.Context, root *cobra.Command) int {
	defer logging.Stderr.Flush()
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		return int(exit.OK)
	}
	stderr := printer.Guard(cmd.ErrOrStderr())
	if logging.Stderr.Used() {
		stderr = Diagnostics(cmd) // the error follows the buffered lines, and must not block the exit either
	}
	f := asFailure(err)
	if f == nil {
		f = &exit.Failure{Code: exit.Error, Err: err}
	}
	if f.Err != nil {
		fmt.Fprintln(stderr, "Error:", f.Err)
	}
	if f.Hint == "" && f.Code == exit.BadArgs && cmd.HasParent() {
		f.Hint = usageHint(cmd)
	}
	if f.Hint == "" && errors.Is(err, syscall.ENOSPC) {
		f.Hint = "The disk is full. Free space on it, or choose a path on another disk, and run the command again."
	}
	if f.Hint != "" {
		fmt.Fprintln(stderr, strings.ReplaceAll(f.Hint, Program, root.Name()))
	}
	for _, advice := range f.Grants {
		fmt.Fprintln(stderr, advice)
	}
	return int(cmp.Or(exitCode(f, root.Name()), exit.Error)) // a failure without a code is not a success
}

func usageHint(cmd *cobra.Command) string {
	return fmt.Sprintf("Run '%s --help' for usage.", cmd.CommandPath())
}

// exitCode returns the exit code of the process. Under the name etcdctl, the codes that etcdctl lacks become 1.
func exitCode(f *exit.Failure, called string) exit.Code {
	switch {
	case f.Code == exit.Usage && called == Etcdutl:
		return exit.Error
	case f.Code == exit.Usage && called != Etcdctl:
		return exit.BadArgs
	case called != Etcdctl:
		return f.Code
	case f.Etcdctl != exit.OK:
		return f.Etcdctl
	}
	switch f.Code {
	case exit.BadConnection, exit.Unhealthy, exit.NotFound, exit.Differs, exit.Permission, exit.Usage:
		return exit.Error
	}
	return f.Code
}
