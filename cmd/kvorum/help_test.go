package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli/clientcmd"
)

func execute(t *testing.T, root *cobra.Command, line string) (code int, stdout, stderr string) {
	t.Setenv("KVORUM_ENDPOINTS", "127.0.0.1:1") // a server of this machine may use the default
	var out, errs strings.Builder
	root.SetArgs(strings.Fields(line))
	root.SetOut(&out)
	root.SetErr(&errs)
	return clientcmd.Run(t.Context(), root), out.String(), errs.String()
}

func TestHelp_BeginsWithCommonCommands(t *testing.T) {
	root := newRoot()
	_, overview, _ := execute(t, root, "--help")
	first, _, _ := strings.Cut(overview, "All commands")
	if !regexp.MustCompile(`Common commands:\n  dev .*\n  server `).MatchString(first) || strings.Count(first, "\n") > 23 {
		t.Errorf("the first screen is:\n%s", first)
	}
	for _, name := range []string{"apply", "release", "sync", "enqueue", "work"} {
		if !strings.Contains(first, "\n  "+name+" ") {
			t.Errorf("%s is not among the common commands", name)
		}
	}
	for line := range strings.Lines(overview) {
		if len(line) > 80+len("\n") {
			t.Errorf("the line does not fit a terminal: %s", line)
		}
	}

	_, all, _ := execute(t, newRoot(), "help --all")
	names := strings.Fields(strings.ReplaceAll(overview[len(first):], ",", ""))
	for _, cmd := range root.Commands() {
		if !slices.Contains(names, cmd.Name()) || !strings.Contains(all, " "+cmd.Short+"\n") {
			t.Errorf("the help omits %s", cmd.Name())
		}
	}
}

func TestHelp_ListsCommandsThatAProgramAdds(t *testing.T) {
	root := clientcmd.New("tool")
	root.AddGroup(&cobra.Group{ID: "own", Title: "Own:"})
	for name, group := range map[string]string{"first": "own", "second": "kv", "third": ""} {
		root.AddCommand(&cobra.Command{Use: name, GroupID: group, Run: func(*cobra.Command, []string) {}})
	}
	_, help, _ := execute(t, root, "--help")
	if !regexp.MustCompile(`(?s)lease, second\n.*Own +first\n +Other commands +third\n`).MatchString(help) {
		t.Error(help)
	}
}

func TestNearMisses_SuggestTheCommand(t *testing.T) {
	for _, tt := range []struct {
		line, want string
		code       int
	}{
		{"backup restore", "'kvorum restore' or 'kvorum snapshot restore'", 128},
		{"backup restore /mnt --at 10m", "'kvorum restore' or 'kvorum snapshot restore'", 128},
		{"backup resotre", "'kvorum restore' or 'kvorum snapshot restore'", 128},
		{"backup create", "now", 128},
		{"snapshot list", "'kvorum backup list'", 128},
		{"promote", "'kvorum follow promote' or 'kvorum member promote'", 128},
		{"grant-permission app read /a", "'kvorum role grant-permission'", 128},
		{"user grant-permission", "'kvorum role grant-permission'", 128},
		{"user grant", "grant-role", 128},
		{"member delete m1", "remove", 128},
		{"list members", "'kvorum member list'", 128},
		{"create user ann", "'kvorum user add'", 128},
		{"gte a", "get", 128},
		{"slow", "status --slow", 128},
		{"queues clams mail", "claims", 128},
		{"cert revok", "revoke or revoked", 128},
		{"help doctro", "doctor", 0},
	} {
		code, _, stderr := execute(t, newRoot(), tt.line)
		if code != tt.code || !strings.Contains(stderr, "Did you mean "+tt.want+"?") {
			t.Errorf("%s: exit code %d, want %d and %s: %s", tt.line, code, tt.code, tt.want, stderr)
		}
	}
	if _, _, stderr := execute(t, newRoot(), "xyzzy"); strings.Contains(stderr, "Did you mean") {
		t.Error(stderr)
	}
}

func TestUnknownSubcommand_Fails(t *testing.T) {
	var visit func(*cobra.Command)
	visit = func(cmd *cobra.Command) {
		for _, sub := range cmd.Commands() {
			if !sub.HasSubCommands() {
				continue
			}
			line := strings.TrimPrefix(sub.CommandPath(), "kvorum ") + " mistyped argument"
			if code, _, stderr := execute(t, newRoot(), line); code == 0 || stderr == "" {
				t.Errorf("%s: exit code %d: %s", line, code, stderr)
			}
			visit(sub)
		}
	}
	visit(newRoot())
}

func TestHelp_ListsBooleanFlagsWithoutValues(t *testing.T) {
	for line, flag := range map[string]string{"--help": "--version", "get --help": "--prefix", "options": "--debug"} {
		if _, help, _ := execute(t, newRoot(), line); !strings.Contains(help, flag+"  ") {
			t.Errorf("kvorum %s does not list %s alone:\n%s", line, flag, help)
		}
	}
}
