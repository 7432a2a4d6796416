//go:build process

package docs

import (
	"bytes"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// own finds kvorum's commands, also behind sudo or within other commands.
var own = regexp.MustCompile(`(?:^|&& |-- |sudo |\()(kvorum|etcdctl|etcdutl)((?: "[^"]*"| '[^']*'| [^&|<>)\s'"]+)+)`)

// TestCommands_Run runs the commands in README.md and the manual, those of each document in their order, on one server.
func TestCommands_Run(t *testing.T) {
	testenv.Full(t)
	r := newReader(t, "bash")
	r.addExampleData(t)
	used := make([]bool, len(notRun))
	for _, document := range append(manualPages(t), "../../PUBLISHING.md", "../../README.md") {
		name := strings.TrimPrefix(document, "../../docs/")
		if name == "etcd/v2-api.md" || name == "guides/concepts.md" || slices.Contains(guides, name) {
			continue // TestCurl, TestTutorial and TestGuides compare what their commands print
		} else if name == "guides/frameworks.md" {
			continue // its servers run until they are interrupted; TestFrameworks in test/clients runs them
		}
		text := read(t, document)
		if document == "../../README.md" {
			_, text = cutSection(t, text, releaseTitle) // TestReadme_StopsABadChange runs it
		}
		all, skip := commands(text), map[string]bool{}
		for _, c := range all {
			for i, n := range notRun {
				if strings.HasPrefix(strings.TrimPrefix(c, "KVORUM_JOIN_TOKEN=TOKEN "), n.begin) {
					used[i], skip[c] = true, true
				}
			}
		}
		t.Run(strings.TrimPrefix(document, "../../"), func(t *testing.T) {
			r.work = ""
			for _, c := range all {
				if !skip[c] {
					if r.work == "" {
						r.begin(t)
						if name == "guides/cluster-setup.md" { // its first member enables authentication
							r.run(t, "kvorum user add root && kvorum auth enable")
						}
					}
					r.run(t, c)
					continue
				}
				for _, m := range own.FindAllStringSubmatch(c, -1) {
					r.check(t, m[1], strings.ReplaceAll(m[2], " …", ""))
				}
			}
		})
	}
	for i, n := range notRun {
		if !used[i] {
			t.Errorf("no document has a command that begins with %q: remove it from the list", n.begin)
		}
	}
}

// begin makes a new working directory, and removes the users of the document before.
func (r *reader) begin(t *testing.T) {
	t.Helper()
	r.work = t.TempDir()
	r.run(t, `git init --quiet && git config user.name reader && git config user.email reader@example.com
		kvorum auth disable
		for user in $(kvorum user list); do kvorum user delete $user; done
		for role in $(kvorum role list); do kvorum role delete $role; done`)
}

// check asks the program whether it knows the subcommand and flags of a command.
func (r *reader) check(t *testing.T, program, arguments string) {
	t.Helper()
	text := program + arguments + " --help"
	if settings, ok := strings.CutPrefix(arguments, " server"); ok && !strings.Contains(settings, "--version") {
		// The command connects a UDP socket to the address of --join, to learn the address of this machine.
		text = "kvorum config check" + strings.ReplaceAll(settings, "--join 10.0.0.", "--join 127.0.0.")
	}
	cmd := exec.CommandContext(t.Context(), r.shell, "-c", text)
	cmd.Dir, cmd.Env = r.dir, r.env
	if out, err := cmd.CombinedOutput(); err != nil || bytes.HasPrefix(out, []byte("Error")) {
		t.Errorf("%s%s\n%v: %s", program, arguments, err, out)
	}
}
