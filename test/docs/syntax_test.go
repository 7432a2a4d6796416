//go:build process

package docs

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv/process"
)

// TestCommands_Exist checks the subcommands and flags of each kvorum command in the manual, also in prose and tables.
func TestCommands_Exist(t *testing.T) {
	c, checked := syntaxChecker{process.Binary(t), map[string]string{}}, 0
	for _, document := range append(manualPages(t), "../../PUBLISHING.md", "../../README.md", "../../CHANGELOG.md") {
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

// notOurs are the beginnings of the quotations that only look like flags or commands of kvorum.
var notOurs = []string{
	"--proxy=on", "--discovery", "--peers", "--config", // flags of etcd that kvorum lacks
	"--etcd-servers-overrides", "--preload", "--max-requests", "cp -a", "cp -r", "ls *.db.zst", // other programs
	"--lazy-apps", "--py-call-uwsgi-fork-hooks", // flags of uWSGI
	"--grpc-keepalive", "--peer-…", // families of flags
	"lease not found", "lease already exists", "user name is empty", // errors
}

// TestProse_NamesExistingFlagsAndCommands checks the quotations that omit the program's name: a flag such as `--wait` must
// belong to some command, and a command such as `release abort` or `sync --report` must exist with its flags.
func TestProse_NamesExistingFlagsAndCommands(t *testing.T) {
	c, checked := syntaxChecker{process.Binary(t), map[string]string{}}, 0
	names := c.names(t)
	for _, document := range append(manualPages(t), "../../PUBLISHING.md", "../../README.md", "../../README.zh-CN.md", "../../SECURITY.md") {
		for _, m := range blockOrSpan.FindAllStringSubmatch(read(t, document), -1) {
			quotation := oneLine(m[3])
			isOurs, err := c.checkQuotation(names, quotation)
			if err != nil {
				t.Errorf("%s: `%s`: %v", filepath.Base(document), quotation, err)
			}
			if isOurs {
				checked++
			}
		}
	}
	if checked < 500 {
		t.Errorf("checked only %d quotations", checked)
	}
	for _, wrong := range []string{"--rollout", "--wait --rollout=1", "release promote", "sync --stages 1"} {
		if _, err := c.checkQuotation(names, wrong); err == nil {
			t.Errorf("the check accepts `%s`", wrong)
		}
	}
}

var longFlag = regexp.MustCompile(`(?:^|\s)(--[a-z][a-z0-9-]*)`)

// names returns the names of the top-level commands, and of the flags of all commands.
func (c syntaxChecker) names(t *testing.T) map[string]bool {
	t.Helper()
	names := map[string]bool{"--config-file": true} // the help has it only under Usage
	addFlags := func(text string) {
		for _, m := range declaredFlag.FindAllStringSubmatch(text, -1) {
			names[m[1]] = true
		}
	}
	var add func(command string)
	add = func(command string) {
		addFlags(c.help(command))
		for _, sub := range entries(helpSections(c.help(command)), "Available Commands") {
			add(command + " " + sub.name)
		}
	}
	addFlags(c.output("kvorum options"))
	for _, group := range help(t, "help --all") {
		for _, command := range group.entries {
			names[command.name] = true
			add("kvorum " + command.name)
		}
	}
	return names
}

// declaredFlag finds the entry of a flag in a help text, but not its mention in a description.
var declaredFlag = regexp.MustCompile(`(?m)^ +(?:-\w, )?(--[a-z][a-z0-9-]*)`)

// checkQuotation reports whether a quotation begins with a flag or with one of the commands in names, and checks it if so.
func (c syntaxChecker) checkQuotation(names map[string]bool, quotation string) (isOurs bool, err error) {
	if slices.ContainsFunc(notOurs, func(other string) bool {
		return quotation == other || strings.HasPrefix(quotation, other+" ") || strings.HasPrefix(quotation, other+"=")
	}) {
		return false, nil
	}
	first, _, hasMore := strings.Cut(quotation, " ")
	if !strings.HasPrefix(first, "--") {
		if !names[first] || !hasMore {
			return false, nil
		}
		return true, c.check(quotation)
	}
	for _, m := range longFlag.FindAllStringSubmatch(quotation, -1) {
		if !names[m[1]] {
			return true, fmt.Errorf("no command has the flag %s; if another program has it, add it to notOurs", m[1])
		}
	}
	return true, nil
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
