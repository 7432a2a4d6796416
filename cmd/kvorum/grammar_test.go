package main

import (
	"cmp"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/kvorum/kvorum/internal/system/timeparse"
)

// The tests of this file check conventions for all commands, which they take from the command tree.

// leaves returns the commands below cmd that do something themselves, by their names without the program.
func leaves(cmd *cobra.Command) map[string]*cobra.Command {
	all := map[string]*cobra.Command{}
	for _, sub := range cmd.Commands() {
		if !sub.HasSubCommands() || isPlural(sub) {
			all[nameOf(sub)] = sub
		}
		maps.Copy(all, leaves(sub))
	}
	return all
}

func nameOf(cmd *cobra.Command) string { return strings.TrimPrefix(cmd.CommandPath(), "kvorum ") }

// isPlural reports whether a top-level command is named after the things that it lists.
func isPlural(cmd *cobra.Command) bool {
	return !cmd.Parent().HasParent() && strings.HasSuffix(cmd.Name(), "s") &&
		!slices.Contains([]string{"ls", "options", "status", "witness"}, cmd.Name())
}

func TestGrammar_AllDurationsAcceptSecondsAndDays(t *testing.T) {
	root, flags := newRoot(), 0
	all := leaves(root)
	all[""] = root
	for name, cmd := range all {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if f.Value.Type() != "duration" && f.Name != "ttl" {
				return
			}
			flags++
			for text, same := range map[string]string{"90": "1m30s", "2d": "48h"} {
				err := f.Value.Set(text)
				got := f.Value.String()
				if err := cmp.Or(err, f.Value.Set(same)); err != nil || got != f.Value.String() {
					t.Errorf("%s --%s %s is %s, want %s: %v", name, f.Name, text, got, f.Value, err)
				}
			}
		})
	}
	if flags < 30 {
		t.Errorf("found only %d flags", flags)
	}
}

func TestGrammar_AllPointsInTimeHaveOneSyntax(t *testing.T) {
	for name, cmd := range leaves(newRoot()) {
		for _, flag := range []string{"at", "from", "to", "until"} {
			if f := cmd.Flags().Lookup(flag); f != nil && !strings.HasSuffix(f.Usage, timeparse.PointHelp) {
				t.Errorf("%s --%s: %s", name, flag, f.Usage)
			}
		}
	}
}

// A documented output is a row of docs/reference/output.md.
type documented struct{ section, text string }

// oneValue reports whether the command prints exactly one JSON value.
func (d documented) oneValue() bool { return d.section != "Streams" && d.section != "No result" }

var quoted = regexp.MustCompile("`([^`]+)`")

func documentedOutput(t *testing.T) map[string]documented {
	text, err := os.ReadFile("../../docs/reference/output.md")
	if err != nil {
		t.Fatal(err)
	}
	all, section := map[string]documented{}, ""
	for line := range strings.Lines(string(text)) {
		if title, ok := strings.CutPrefix(line, "## "); ok {
			section = strings.TrimSpace(title)
		}
		if cells := strings.Split(line, "|"); len(cells) == 4 {
			for _, name := range quoted.FindAllStringSubmatch(cells[1], -1) {
				all[name[1]] = documented{section, cells[2]}
			}
		}
	}
	return all
}

// scriptLines returns the lines of testdata/json.txt, without comments.
func scriptLines(t *testing.T) []string {
	text, err := os.ReadFile("testdata/json.txt")
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool { return line == "" || line[0] == '#' })
}

func commandOf(root *cobra.Command, line string) string {
	cmd, _, _ := root.Find(strings.Fields(strings.TrimLeft(line, "!?"))) // the result is the root for other lines
	return nameOf(cmd)
}

func TestGrammar_AllCommandsHaveADocumentedOutput(t *testing.T) {
	root, rows, tried := newRoot(), documentedOutput(t), map[string]bool{}
	root.InitDefaultHelpCmd()
	for _, line := range scriptLines(t) {
		tried[commandOf(root, line)] = true
	}
	for name := range leaves(root) {
		if row, ok := rows[name]; !ok {
			t.Errorf("docs/reference/output.md has no row for %s", name)
		} else if row.oneValue() && !tried[name] {
			t.Errorf("testdata/json.txt does not run %s", name)
		}
		delete(rows, name)
	}
	for name := range rows {
		t.Errorf("docs/reference/output.md describes %s, which is not a command", name)
	}
}
