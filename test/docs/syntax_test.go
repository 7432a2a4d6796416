package docs

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/test/compat/process"
)

// TestCommands_Exist checks the subcommands and flags of each kvorum command in the manual, also in prose and tables.
func TestCommands_Exist(t *testing.T) {
	documents, err := filepath.Glob("../../docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	c, checked := syntaxChecker{process.Binary(t), map[string]string{}}, 0
	for _, document := range append(documents, "../../README.md", "../../CHANGELOG.md") {
		for _, s := range steps(read(t, document)) {
			for _, m := range own.FindAllStringSubmatch(s.command, -1) {
				if m[1] != "kvorum" {
					continue
				}
				checked++
				if err := c.check(m[2]); err != nil {
					t.Errorf("%s: %s: %v", filepath.Base(document), s.command, err)
				}
			}
		}
	}
	if checked < 200 {
		t.Errorf("checked only %d commands", checked)
	}
	for _, wrong := range []string{"putt a b", "backup nw", "--user root lock a --wai 0", "server --data"} {
		if c.check(wrong) == nil {
			t.Errorf("the check accepts kvorum %s", wrong)
		}
	}
}

// A syntaxChecker compares command lines with the program's help.
type syntaxChecker struct {
	binary  string
	outputs map[string]string // by command line; empty if it has failed
}

var (
	argument   = regexp.MustCompile(`"[^"]*"|'[^']*'|\S+`)
	subcommand = regexp.MustCompile(`^[a-z][a-z-]*$`)
)

// check returns an error for an unknown subcommand or flag. It ignores values, which may be placeholders.
func (c syntaxChecker) check(arguments string) error {
	arguments, _, _ = strings.Cut(arguments+" ", " -- ")
	command, flags := "kvorum", []string{}
	words := argument.FindAllString(arguments, -1)
	for i := 0; i < len(words); i++ {
		switch word := words[i]; {
		case len(word) > 1 && word[0] == '-':
			name, _, hasValue := strings.Cut(word, "=")
			flags = append(flags, name)
			if command == "kvorum" && !hasValue {
				i++ // the value of a flag before the subcommand
			}
		case subcommand.MatchString(word) && (command == "kvorum" || strings.Contains(c.help(command), command+" [command]")):
			command += " " + word
			if c.help(command) == "" {
				return fmt.Errorf("there is no command %s", command)
			}
		}
	}
	known := c.help(command) + c.output("kvorum options")
	if command == "kvorum witness" || strings.HasPrefix(command, "kvorum config") {
		known += c.help("kvorum server")
	}
	for _, flag := range flags {
		if flag != "--help" && !regexp.MustCompile(`\s`+regexp.QuoteMeta(flag)+`[\s,\[]`).MatchString(known) {
			return fmt.Errorf("%s has no flag %s", command, flag)
		}
	}
	return nil
}

// help returns the help of a command, or nothing if the program fails or prints the help of its parent.
func (c syntaxChecker) help(command string) string {
	if text := c.output(command + " --help"); strings.Contains(text, command+" ") {
		return text
	}
	return ""
}

func (c syntaxChecker) output(command string) string {
	if _, ok := c.outputs[command]; !ok {
		out, err := (&exec.Cmd{Path: c.binary, Args: strings.Fields(command)}).CombinedOutput()
		if err != nil {
			out = nil
		}
		c.outputs[command] = string(out)
	}
	return c.outputs[command]
}
