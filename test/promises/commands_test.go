//go:build process

package promises

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	helpFlag    = regexp.MustCompile(`^\s+(?:-(\w), )?--([\w-]+)(?: ([\w\[\]=".,]+))?(?:\s{2,}(.*))?$`)
	helpDefault = regexp.MustCompile(`\(default (.*)\)$`)
	completion  = regexp.MustCompile(`(?m)^([a-z][\w-]*)\t`)
	serverFlag  = regexp.MustCompile(`^  --([\w-]+) '(.*)'$`)
)

// probeCommands returns the commands of all three programs, their flags and defaults.
func probeCommands(t *testing.T, s subject) []string {
	program := s.program
	var now []string
	for _, name := range []string{"kvorum", "etcdctl", "etcdutl"} {
		now = append(now, commands(t, program, []string{name})...)
		if name != "etcdutl" {
			now = append(now, flags(name, help(t, program, []string{name, "options"}))...)
		}
	}
	for line := range strings.Lines(help(t, program, []string{"kvorum", "server", "--help"})) {
		if m := serverFlag.FindStringSubmatch(strings.TrimSuffix(line, "\n")); m != nil {
			now = append(now, fmt.Sprintf("kvorum server --%s, default %q", m[1], m[2]))
		}
	}
	var schema struct {
		Properties map[string]struct {
			Type any
			Enum []any
		}
	}
	if err := json.Unmarshal([]byte(help(t, program, []string{"kvorum", "config", "schema"})), &schema); err != nil {
		t.Fatal(err)
	}
	for key, property := range schema.Properties {
		kinds, _ := property.Type.([]any)
		for _, kind := range kinds {
			now = append(now, fmt.Sprintf("configuration file: %s takes %v", key, kind))
			if kind == "number" {
				now = append(now, fmt.Sprintf("configuration file: %s takes integer", key))
			}
		}
		for _, value := range property.Enum {
			now = append(now, fmt.Sprintf("configuration file: %s takes %v", key, value))
		}
	}
	if len(now) < 1000 {
		t.Errorf("only %d commands, flags and keys were found", len(now))
	}
	return now
}

func help(t *testing.T, program string, args []string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program)
	cmd.Args = args
	cmd.Env = []string{"HOME=/home/user"}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// commands returns a command, its flags, and the commands below it. It takes their names from shell completion, so
// that the layout of the help cannot hide one.
func commands(t *testing.T, program string, command []string) []string {
	t.Helper()
	name := strings.Join(command, " ")
	text := help(t, program, append(slices.Clone(command), "--help"))
	found := append([]string{name}, flags(name, text)...)
	if !strings.Contains(text, name+" [command]") {
		return found // completion would offer arguments
	}
	offered := help(t, program, slices.Concat(command[:1], []string{"__complete"}, command[1:], []string{""}))
	for _, m := range completion.FindAllStringSubmatch(offered, -1) {
		if m[1] != "help" {
			found = append(found, commands(t, program, append(slices.Clone(command), m[1]))...)
		}
	}
	return found
}

// flags returns the flags in a help text, with the type of their value and their default.
func flags(command, text string) (found []string) {
	for line := range strings.Lines(text) {
		m := helpFlag.FindStringSubmatch(strings.TrimSuffix(line, "\n"))
		if m == nil {
			continue
		}
		flag := command + " --" + m[2]
		if m[1] != "" {
			found = append(found, command+" -"+m[1]+" is --"+m[2])
		}
		if m[3] != "" {
			flag += " " + m[3]
		}
		if d := helpDefault.FindStringSubmatch(m[4]); d != nil {
			flag += ", default " + d[1]
		}
		found = append(found, flag)
	}
	return found
}
