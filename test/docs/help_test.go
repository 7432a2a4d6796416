//go:build process

package docs

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv/process"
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
	var rows strings.Builder
	for _, group := range help(t, "help --all") {
		var names []string
		for _, command := range group.entries {
			names = append(names, command.name)
		}
		rows.WriteString(indexRow(group.title, names))
	}
	checkGenerated(t, "../../docs/reference/commands.md", "commands", table(rows.String(), "task", "commands"))

	_, codes, _ := strings.Cut(read(t, "../../docs/reference/commands.md"), "## Exit codes")
	for _, code := range entries(help(t, "options"), "Exit codes") {
		if !strings.Contains(codes, "\n| "+code.name+" | ") {
			t.Errorf("docs/reference/commands.md does not describe the exit code %s", code.name)
		}
	}
}
