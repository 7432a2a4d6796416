package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// The names of the programs that the commands imitate. Etcdutl has only the commands that work on files.
const (
	Etcdctl = "etcdctl"
	Etcdutl = "etcdutl"
)

// Program stands for the name of the program in examples, long help texts and hints.
const Program = "{{program}}"

// nameExamples replaces Program by called in the help of cmd and its subcommands, and indents their examples.
func nameExamples(cmd *cobra.Command, called string) {
	cmd.Example = Indent(strings.ReplaceAll(cmd.Example, Program, called))
	cmd.Long = strings.ReplaceAll(cmd.Long, Program, called)
	for _, sub := range cmd.Commands() {
		nameExamples(sub, called)
	}
}

// Indent indents each line of a text for the help.
func Indent(text string) string {
	text = strings.Trim(text, "\n")
	if text == "" {
		return ""
	}
	return "  " + strings.ReplaceAll(text, "\n", "\n  ")
}

// CompleteValues registers the values of a flag for completion.
func CompleteValues(cmd *cobra.Command, flag string, values ...string) {
	err := cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp))
	if err != nil {
		panic(fmt.Sprintf("ctl: --%s of %s: %v", flag, cmd.Name(), err)) // there is no such flag
	}
}
