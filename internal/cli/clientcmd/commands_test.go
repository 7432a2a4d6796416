package clientcmd

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// record is a directory with etcdctl and etcdutl, whose commands are recorded in testdata/commands.
var record = flag.String("record", "", "record the commands of etcdctl and etcdutl in this directory")

// TestCommands_IncludeThoseOfEtcd compares the commands and their flags, with abbreviations and types, with those
// of etcdctl and etcdutl 3.7.3.
func TestCommands_IncludeThoseOfEtcd(t *testing.T) {
	for _, called := range []string{Etcdctl, Etcdutl} {
		file := filepath.Join("testdata/commands", called)
		if *record != "" {
			var all []string
			recordCommands(t, filepath.Join(*record, called), nil, &all)
			if err := os.WriteFile(file, []byte(strings.Join(all, "\n")+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		recorded, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		root := New(called)
		AddRestore(root, nil)
		AddDefragment(root, nil)
		own := commands(root, nil)
		for line := range strings.Lines(string(recorded)) {
			if line = strings.TrimSpace(line); !slices.Contains(own, line) {
				t.Errorf("%s has no %q", called, line)
			}
		}
	}
}

// commands returns a line for each command, and for each of its flags.
func commands(cmd *cobra.Command, path []string) (all []string) {
	line := func(words ...string) {
		words = slices.DeleteFunc(slices.Concat(path, words), func(word string) bool { return word == "" })
		all = append(all, strings.Join(words, " "))
	}
	line()
	flags := func(f *pflag.Flag) {
		kind, _ := pflag.UnquoteUsage(&pflag.Flag{Value: f.Value})
		short := f.Shorthand
		if short != "" {
			short = "-" + short
		}
		line("--"+f.Name, short, kind)
	}
	cmd.LocalFlags().VisitAll(flags)
	for _, sub := range cmd.Commands() {
		all = append(all, commands(sub, append(slices.Clone(path), sub.Name()))...)
	}
	return all
}

var (
	helpFlag    = regexp.MustCompile(`^ +(?:(-\w), )?(--[\w-]+)(?: (\w+))?   `)
	helpCommand = regexp.MustCompile(`^  ([\w-]+) `)
)

// recordCommands reads the same from the help of a program.
func recordCommands(t *testing.T, program string, path []string, all *[]string) {
	help := append(slices.Clone(path), "--help")
	if len(path) == 1 && path[0] == "options" {
		help, path = path, nil // prints the flags of all commands
	}
	out, err := exec.Command(program, help...).Output()
	if err != nil {
		t.Fatal(err)
	}
	section := ""
	for line := range strings.Lines(string(out)) {
		if line[0] != ' ' {
			section = strings.ToLower(strings.TrimSpace(line))
		}
		if f := helpFlag.FindStringSubmatch(line); f != nil && f[2] != "--help" && section != "global flags:" {
			words := slices.DeleteFunc(append(slices.Clone(path), f[2], f[1], f[3]), func(word string) bool { return word == "" })
			*all = append(*all, strings.Join(words, " "))
		}
		if c := helpCommand.FindStringSubmatch(line); c != nil && strings.HasSuffix(strings.TrimSuffix(section, ":"), "commands") && c[1] != "help" {
			sub := append(slices.Clone(path), c[1])
			*all = append(*all, strings.Join(sub, " "))
			recordCommands(t, program, sub, all)
		}
	}
}
