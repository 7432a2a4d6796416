package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/kvorum/kvorum/internal/cli/exit"
)

// UnknownCommand returns the error for arguments whose first word is not a subcommand of parent.
func UnknownCommand(parent *cobra.Command, words []string) *exit.Failure {
	return &exit.Failure{
		Code: exit.Usage,
		Err:  fmt.Errorf("unknown command %q for %q", words[0], parent.CommandPath()),
		Hint: didYouMean(suggestCommands(parent, words)) + usageHint(parent),
	}
}

// flagFailure returns the error for an invalid flag. The flag may be valid for the command that the user meant.
func flagFailure(cmd *cobra.Command, err error) error {
	hint := fmt.Sprintf("Run '%s --help' for its flags.", cmd.CommandPath())
	if words := cmd.Flags().Args(); cmd.HasSubCommands() && len(words) > 0 {
		hint = UnknownCommand(cmd, words).Hint
	} else if name, ok := strings.CutPrefix(err.Error(), "unknown flag: --"); ok {
		hint = didYouMean(suggestFlags(cmd, name)) + hint
	}
	return &exit.Failure{Code: exit.Usage, Err: err, Hint: hint}
}

// suggestionsMax is the number of suggestions that a user can still take in.
const suggestionsMax = 4

func didYouMean(suggestions []string) string {
	if len(suggestions) == 0 {
		return ""
	}
	return fmt.Sprintf("Did you mean %s? ", strings.Join(suggestions[:min(len(suggestions), suggestionsMax)], " or "))
}

func suggestFlags(cmd *cobra.Command, typed string) (names []string) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if isTypo(typed, f.Name) || strings.HasPrefix(f.Name, typed) {
			names = append(names, "--"+f.Name)
		}
	})
	return names
}

// synonyms are the names that commands have for the same action.
var synonyms = [][]string{
	{"add", "create", "new"},
	{"delete", "del", "remove", "rm"},
	{"get", "show", "describe"},
	{"list", "ls"},
}

// suggestCommands returns the commands that the user may have meant by words below parent. The first rule that matches
// any command decides.
func suggestCommands(parent *cobra.Command, words []string) (suggestions []string) {
	typed := strings.ToLower(words[0])
	below := func(cmd *cobra.Command) bool { return cmd.Parent() == parent }
	// Below another parent, only top-level commands and those for the same task are likely.
	related := func(cmd *cobra.Command) bool {
		return !parent.HasParent() || !cmd.Parent().HasParent() || topLevel(cmd).GroupID == topLevel(parent).GroupID
	}
	rules := []func(*cobra.Command) bool{
		func(cmd *cobra.Command) bool { // "list members"
			return len(words) > 1 && !parent.HasParent() && !below(cmd) &&
				isSynonym(typed, cmd.Name()) && isTypo(words[1], cmd.Parent().Name())
		},
		func(cmd *cobra.Command) bool { return below(cmd) && slices.Contains(cmd.SuggestFor, typed) },
		func(cmd *cobra.Command) bool { return below(cmd) && isSynonym(typed, cmd.Name()) },
		func(cmd *cobra.Command) bool { return below(cmd) && strings.HasPrefix(cmd.Name(), typed) },
		func(cmd *cobra.Command) bool { return related(cmd) && cmd.Name() == typed },
		func(cmd *cobra.Command) bool { return below(cmd) && isTypo(typed, cmd.Name()) },
		func(cmd *cobra.Command) bool { return related(cmd) && isTypo(typed, cmd.Name()) },
	}

	all := descendants(parent.Root())
	for _, matches := range rules {
		for _, cmd := range all {
			if cmd == parent || !matches(cmd) {
				continue
			}
			name := cmd.Name()
			if !below(cmd) {
				name = "'" + cmd.CommandPath() + "'"
			}
			if slices.Contains(cmd.SuggestFor, typed) && cmd.Flags().Lookup(typed) != nil {
				name += " --" + typed
			}
			suggestions = append(suggestions, name)
		}
		if len(suggestions) > 0 {
			break
		}
	}
	return suggestions
}

// descendants returns the commands below root, level by level.
func descendants(root *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{root}
	for i := 0; i < len(all); i++ {
		for _, sub := range all[i].Commands() {
			if !sub.Hidden {
				all = append(all, sub)
			}
		}
	}
	return all[1:]
}

func topLevel(cmd *cobra.Command) *cobra.Command {
	for cmd.Parent().HasParent() {
		cmd = cmd.Parent()
	}
	return cmd
}

func isSynonym(a, b string) bool {
	return a == b || slices.ContainsFunc(synonyms, func(set []string) bool {
		return slices.Contains(set, a) && slices.Contains(set, b)
	})
}

// isTypo reports whether typed differs from a name by at most one edit, or by two if the name is long.
func isTypo(typed, name string) bool {
	most := 1
	if len(name) > 5 {
		most = 2
	}
	return withinEdits(typed, name, most)
}

// withinEdits reports whether n edits turn a into b. An edit inserts, deletes or replaces a byte, or swaps two.
func withinEdits(a, b string, n int) bool {
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	if a == "" || b == "" {
		return len(a)+len(b) <= n
	}
	if n == 0 {
		return false
	}
	swapped := len(a) > 1 && len(b) > 1 && a[0] == b[1] && a[1] == b[0]
	return (swapped && withinEdits(a[2:], b[2:], n-1)) ||
		withinEdits(a[1:], b[1:], n-1) || withinEdits(a[1:], b, n-1) || withinEdits(a, b[1:], n-1)
}
