package ctl

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/ctl/internal/tty"
)

// A questionFunc returns what to ask before a command runs, or "" if these arguments need no confirmation.
type questionFunc func(cmd *cobra.Command, args []string) string

// questions lists the commands that delete many things at once, or whose effect cannot be undone. apply and
// restore-prefix ask for themselves, because they first show the changes.
var questions = map[string]questionFunc{
	"del": func(cmd *cobra.Command, args []string) string {
		return ifSet("prefix", about("Delete all keys that begin with %q?"))(cmd, args) +
			ifSet("from-key", about("Delete all keys from %q on?"))(cmd, args)
	},
	"rm":             ifSet("recursive", about("Remove %q with all its content?")),
	"compaction":     about("Discard the history before revision %s?"),
	"lease revoke":   about("Revoke the lease %s, and delete its keys?"),
	"queues delete":  about("Delete the queue %q with all its jobs?"),
	"queues discard": about("Discard dead jobs of the queue %q (%s)?"),
	"member remove":  about("Remove the member %s from the cluster?"),
	"user delete":    about("Delete the user %q?"),
	"role delete":    about("Delete the role %q?"),
	"auth disable":   about("Disable authentication, and give every client full access?"),
	"follow promote": ifSet("force", about("Take over, and lose the changes that have not been replicated?")),
}

// about returns a question with one verb for each argument. Other numbers of arguments are left to the command to reject.
func about(format string) questionFunc {
	return func(_ *cobra.Command, args []string) string {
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

// ifSet asks only if a boolean flag is true.
func ifSet(flag string, q questionFunc) questionFunc {
	return func(cmd *cobra.Command, args []string) string {
		if set, _ := cmd.Flags().GetBool(flag); !set {
			return ""
		}
		return q(cmd, args)
	}
}

// addQuestions makes destructive commands ask if a user has typed them. Scripts are never asked.
func addQuestions(root *cobra.Command) {
	for path, q := range questions {
		cmd, rest, err := root.Find(strings.Fields(path))
		if err != nil || len(rest) > 0 {
			panic("ctl: a question belongs to the unknown command " + path)
		}
		yes, run := cmd.Flags().BoolP("yes", "y", false, "do not prompt for confirmation"), cmd.RunE
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			if text := q(cmd, args); text != "" && !*yes && tty.Typed(cmd) {
				if err := tty.Confirm(cmd, text); err != nil {
					return err
				}
			}
			return run(cmd, args)
		}
	}
}
