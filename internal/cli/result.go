package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
)

// Narrated gives a JSON result to a command that prints text as it works, and returns the command. Its RunE must be
// set. With -w json, all that the command writes to standard output goes to standard error instead, and standard output
// gets only the last value that it has passed to SetResult. That value is printed even if the command fails, so that a
// script learns how far it got. Under etcd's names, the command is unchanged.
func Narrated(cmd *cobra.Command) *cobra.Command {
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !WantsJSON(cmd) {
			return run(cmd, args)
		}
		var result any
		stdout := cmd.OutOrStdout()
		cmd.SetContext(context.WithValue(cmd.Context(), resultKey{}, &result))
		cmd.SetOut(cmd.ErrOrStderr())
		err := run(cmd, args)
		cmd.SetOut(stdout)
		if result == nil {
			return err
		}
		if failed := json.NewEncoder(stdout).Encode(result); failed != nil && err == nil {
			return &exit.Failure{Code: exit.IO, Err: fmt.Errorf("writing the output: %w", failed)}
		}
		return err
	}
	return cmd
}

type resultKey struct{}

// SetResult sets what a Narrated command prints with -w json. The value is encoded when the command ends, so a command
// may pass a pointer early and fill it in later.
func SetResult(cmd *cobra.Command, value any) {
	if ctx := cmd.Context(); ctx != nil {
		if result, ok := ctx.Value(resultKey{}).(*any); ok {
			*result = value
		}
	}
}

// Secret returns the text that a Narrated command prints for a secret in its result. With -w json, that is a placeholder,
// because the text goes to standard error, which is often a log.
func Secret(cmd *cobra.Command, secret string) string {
	if ctx := cmd.Context(); ctx != nil && ctx.Value(resultKey{}) != nil {
		return "(in the JSON result)"
	}
	return secret
}

// An Object is a result that needs no type of its own.
type Object = map[string]any

// List returns a slice that is encoded as an array even if it is empty.
func List[T any](all []T) []T { return append([]T{}, all...) }

// WantsJSON reports whether --write-out or its variable selects JSON. Unlike Globals.WriteOut, it is valid before a
// command connects. It is false under etcd's names, where each command follows the original.
func WantsJSON(cmd *cobra.Command) bool {
	root := cmd.Root()
	f := root.PersistentFlags().Lookup("write-out")
	if f == nil || root.Name() == Etcdctl || root.Name() == Etcdutl {
		return false
	}
	variable, name := variableFor(root.PersistentFlags(), f.Name)
	// The variable was probably set for etcdctl, and scripts parse the text of the other commands in spite of it.
	if name == "ETCDCTL_WRITE_OUT" && !isInEtcdctl(cmd) {
		variable = ""
	}
	return cmp.Or(variable, f.Value.String()) == printer.FormatJSON
}
