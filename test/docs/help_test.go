//go:build process

package docs

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/test/compat/process"
)

// help runs kvorum, and returns the sections of what it prints.
func help(t *testing.T, arguments string) []helpSection {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), process.Binary(t), strings.Fields(arguments)...)
	cmd.Args[0] = "kvorum" // the name selects the program
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("kvorum %s: %v", arguments, err)
	}
	return helpSections(string(out))
}

// entries returns the entries of the section with a title, if there is one.
func entries(sections []helpSection, title string) []helpEntry {
	for _, s := range sections {
		if s.title == title {
			return s.entries
		}
	}
	return nil
}

// TestCommandReference compares docs/reference/commands.md with the help of the program.
func TestCommandReference(t *testing.T) {
	var tables []string
	for _, group := range help(t, "help --all") {
		tables = append(tables, section(group.title, commandRows(t, "", group.entries), "command", "description"))
	}
	checkGenerated(t, "../../docs/reference/commands.md", "commands", strings.Join(tables, "\n"))

	_, codes, _ := strings.Cut(read(t, "../../docs/reference/commands.md"), "## Exit codes")
	for _, code := range entries(help(t, "options"), "Exit codes") {
		if !strings.Contains(codes, "\n| "+code.name+" | ") {
			t.Errorf("docs/reference/commands.md does not describe the exit code %s", code.name)
		}
	}
}

// commandRows returns a row for each command, and for each of its subcommands that its description does not list.
func commandRows(t *testing.T, parent string, commands []helpEntry) string {
	t.Helper()
	var rows strings.Builder
	for _, c := range commands {
		name := parent + c.name
		fmt.Fprintf(&rows, "| `%s` | %s |\n", name, cell(c.text))
		_, listed, _ := strings.Cut(c.text, ": ")
		unlisted := slices.DeleteFunc(entries(help(t, name+" --help"), "Available Commands"), func(sub helpEntry) bool {
			return slices.Contains(strings.Split(listed, ", "), sub.name)
		})
		rows.WriteString(commandRows(t, name+" ", unlisted))
	}
	return rows.String()
}
