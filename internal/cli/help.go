package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// setHelp sets the help of a root and all its commands. Under etcd's names, the root has cobra's plain list.
func (a *App) setHelp(root *cobra.Command) {
	if a.place() == InKvorum {
		root.SetHelpCommand(a.helpCommand())
	} else {
		root.AddGroup(etcdGroups...)
		root.SetHelpCommandGroupID(etcdUtility.ID)
	}

	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), "Flags.FlagUsages |", "Flags | flagUsages |"))
	plain := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		unknown := cmd.Flags().Args() // for these, cobra would show the help of their parent
		switch {
		case a.Called != Etcdctl && cmd.HasSubCommands() && len(unknown) > 0:
			printUnknown(cmd, unknown)
		case cmd == root && a.place() == InKvorum:
			a.printOverview(root)
		default:
			plain(cmd, args)
			if cmd.InheritedFlags().Lookup("endpoints") != nil || cmd == root {
				fmt.Fprintf(cmd.OutOrStdout(), "\nUse \"%s options\" for the flags of all client commands.\n", root.Name())
			}
		}
	})
}

func init() { cobra.AddTemplateFunc("flagUsages", FlagUsages) }

// FlagUsages formats flags for a help text. It omits the values that pflag lists after each Boolean flag, which users rarely need.
func FlagUsages(flags *pflag.FlagSet) string {
	const values = "[=true|false]"
	return strings.ReplaceAll(flags.FlagUsages(), values, strings.Repeat(" ", len(values)))
}

func printUnknown(cmd *cobra.Command, words []string) {
	f := UnknownCommand(cmd, words)
	fmt.Fprintf(cmd.ErrOrStderr(), "Error: %v\n%s\n", f, f.Hint)
}

func (a *App) helpCommand() *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:     "help [command]",
		Short:   "Show the help of a command, or with --all describe all commands",
		GroupID: GroupUtility.id,
		ValidArgsFunction: func(cmd *cobra.Command, args []string, begin string) (names []string, _ cobra.ShellCompDirective) {
			topic, _, _ := cmd.Root().Find(args)
			for _, sub := range topic.Commands() {
				if sub.IsAvailableCommand() && strings.HasPrefix(sub.Name(), begin) {
					names = append(names, cobra.CompletionWithDesc(sub.Name(), sub.Short))
				}
			}
			return names, cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			topic, unknown, _ := cmd.Root().Find(args) // it fails only for a root that accepts no arguments
			if all && !topic.HasParent() {
				a.printAll(topic)
				return nil
			}
			topic.InitDefaultHelpFlag()
			if err := topic.Help(); err != nil {
				return err
			}
			if topic.HasSubCommands() && len(unknown) > 0 {
				printUnknown(topic, unknown)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "describe all commands")
	return cmd
}

// A section is the commands of a group.
type section struct {
	title    string
	commands []*cobra.Command
}

// sections returns the commands of a root by group, in the order in which they were listed. They include the commands and
// groups that a program has added without an Entry.
func (a *App) sections(root *cobra.Command) (all []section) {
	var rest []*cobra.Command
	for _, l := range a.listed {
		rest = append(rest, l.cmd)
	}
	for _, cmd := range root.Commands() {
		if !slices.Contains(rest, cmd) {
			rest = append(rest, cmd)
		}
	}
	rest = slices.DeleteFunc(rest, func(cmd *cobra.Command) bool {
		return cmd.Parent() != root || (!cmd.IsAvailableCommand() && cmd.Name() != "help")
	})

	take := func(id, title string) {
		s := section{title: title}
		rest = slices.DeleteFunc(rest, func(cmd *cobra.Command) bool {
			if cmd.GroupID == id {
				s.commands = append(s.commands, cmd)
			}
			return cmd.GroupID == id
		})
		if len(s.commands) > 0 {
			all = append(all, s)
		}
	}
	for _, g := range groups {
		take(g.id, g.title)
	}
	for _, g := range root.Groups() {
		take(g.ID, strings.TrimSuffix(g.Title, ":"))
	}
	take("", "Other commands")
	return all
}

// printOverview prints the help of the root: the common commands on the first screen, then the names of all.
func (a *App) printOverview(root *cobra.Command) {
	w, sections := root.OutOrStdout(), a.sections(root)
	fmt.Fprintf(w, "%s\n\nUsage:\n  %s [command]\n", cmp.Or(root.Long, root.Short), root.Name())
	if root.HasExample() {
		fmt.Fprintf(w, "\nExamples:\n%s\n", root.Example)
	}

	common, titleWidth := section{title: "Common commands"}, 0
	for _, s := range sections {
		titleWidth = max(titleWidth, len(s.title))
		for _, cmd := range s.commands {
			if slices.ContainsFunc(a.listed, func(l listed) bool { return l.cmd == cmd && l.common }) {
				common.commands = append(common.commands, cmd)
			}
		}
	}
	common.print(w, common.nameWidth())

	fmt.Fprint(w, "\nAll commands, by task:\n")
	for _, s := range sections {
		s.printNames(w, titleWidth)
	}

	fmt.Fprintf(w, "\nFlags:\n%s\n", FlagUsages(root.LocalFlags()))
	fmt.Fprintf(w, "Use \"%s help --all\" for a description of each command.\n", root.Name())
	fmt.Fprintf(w, "Use \"%s [command] --help\" for the flags and examples of one.\n", root.Name())
	fmt.Fprintf(w, "Use \"%s options\" for the flags of all client commands.\n", root.Name())
}

// printAll prints all commands of the root with their descriptions.
func (a *App) printAll(root *cobra.Command) {
	fmt.Fprintln(root.OutOrStdout(), root.Short)
	sections, width := a.sections(root), 0
	for _, s := range sections {
		width = max(width, s.nameWidth())
	}
	for _, s := range sections {
		s.print(root.OutOrStdout(), width)
	}
}

func (s section) nameWidth() (width int) {
	for _, cmd := range s.commands {
		width = max(width, len(cmd.Name()))
	}
	return width
}

func (s section) print(w io.Writer, nameWidth int) {
	fmt.Fprintf(w, "\n%s:\n", s.title)
	for _, cmd := range s.commands {
		fmt.Fprintf(w, "  %-*s  %s\n", nameWidth, cmd.Name(), cmd.Short)
	}
}

// printNames prints the title and the names of the commands beside it, in lines that fit a terminal.
func (s section) printNames(w io.Writer, titleWidth int) {
	const columns = 80
	line := fmt.Sprintf("  %-*s ", titleWidth, s.title)
	indent := strings.Repeat(" ", len(line))
	for i, cmd := range s.commands {
		word := " " + cmd.Name()
		if i < len(s.commands)-1 {
			word += ","
		}
		if len(line)+len(word) > columns {
			fmt.Fprintln(w, line)
			line = indent
		}
		line += word
	}
	fmt.Fprintln(w, line)
}
