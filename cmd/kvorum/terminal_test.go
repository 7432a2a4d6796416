//go:build process

package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// A terminal runs command lines in one directory, against a server with its own data directory and CA.
type terminal struct {
	t   *testing.T
	dir string
	env []string
}

func newTerminal(t *testing.T) terminal {
	testenv.Full(t)
	t.Parallel()
	dir, peer := t.TempDir(), "https://"+port.Free(t)
	server := process.Start(t, process.Options{TLS: true, Flags: []string{
		"--bcrypt-cost=4", "--backup-to=" + filepath.Join(dir, "backups"),
		"--listen-peer-urls=" + peer, "--initial-advertise-peer-urls=" + peer, "--initial-cluster=m1=" + peer,
	}})
	server.AwaitFormat(t)
	return terminal{t, dir, testenv.MinimalEnviron(
		"PATH="+filepath.Dir(process.Binary(t))+":"+os.Getenv("PATH"), "HOME="+dir, "KVORUM_COMMAND_TIMEOUT=1m",
		"KVORUM_ENDPOINTS="+server.ClientAddr, "DATA="+server.DataDir, "FREE="+port.Free(t),
		fmt.Sprint("PID=", server.PID()),
	)}
}

func (term terminal) try(line string) (stdout string, err error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(term.t.Context(), "sh", "-c", line)
	cmd.Dir, cmd.Env, cmd.Stderr = term.dir, term.env, &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", line, err, &stderr)
	}
	return string(out), err
}

func (term terminal) run(line string) string {
	term.t.Helper()
	out, err := term.try(line)
	if err != nil {
		term.t.Fatal(err)
	}
	return out
}

func TestGrammar_AllCommandsPrintTheDocumentedJSON(t *testing.T) {
	term, root, rows := newTerminal(t), newRoot(), documentedOutput(t)
	for _, line := range scriptLines(t) {
		if setup, ok := strings.CutPrefix(line, "$ "); ok {
			term.run(setup)
			continue
		}
		out, err := term.try("kvorum " + strings.TrimLeft(line, "!?") + " -w json")
		if line[0] != '?' && (err != nil) != (line[0] == '!') {
			t.Errorf("%s: the error is %v", line, err)
			continue
		}
		if err != nil && out == "" {
			continue
		}
		var value any
		if err := json.Unmarshal([]byte(out), &value); err != nil {
			t.Errorf("%s: %v:\n%s", line, err, out)
			continue
		}
		row := rows[commandOf(root, line)].text
		elements, isArray := value.([]any)
		if !isArray {
			elements = []any{value}
		} else if !strings.Contains(row, "array") {
			t.Errorf("%s: docs/reference/output.md does not say that it prints an array", line)
		}
		missing := map[string]bool{}
		for _, element := range elements {
			object, isObject := element.(map[string]any)
			if !isObject {
				t.Errorf("%s prints %v instead of an object", line, element)
			}
			for field := range object {
				if field != "header" && !strings.Contains(row, "`"+field+"`") {
					missing[field] = true
				}
			}
		}
		if len(missing) > 0 {
			t.Errorf("%s: docs/reference/output.md lacks %q", line, slices.Sorted(maps.Keys(missing)))
		}
	}
}

func TestGrammar_PluralCommandsAcceptList(t *testing.T) {
	term := newTerminal(t)
	term.run(`kvorum enqueue mail job && kvorum put --ttl 1h /a 1`)
	for name, cmd := range leaves(newRoot()) {
		if !isPlural(cmd) {
			continue
		}
		wait.For(t, name+" list to print the same as "+name, func() bool { // a new cluster may still record events
			return term.run("kvorum "+name+" list -w json") == term.run("kvorum "+name+" -w json")
		})
	}
	// Something with that name takes precedence.
	term.run(`kvorum lock held kvorum locks list | grep held`)
	term.run(`kvorum lock list kvorum locks list | grep holds`)
	term.run(`kvorum put list/a 1 && kvorum events list | grep list/a`)
}

func TestGrammar_CommandsFindTheLocalServer(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux shows which process listens at a port")
	}
	term := newTerminal(t)
	term.run(`kvorum put a 1 --endpoints https://$KVORUM_ENDPOINTS`)
	term.run(`kvorum cert client ann`)
	var join struct{ Command, Join, Token string }
	err := json.Unmarshal([]byte(term.run(`kvorum join-token -w json`)), &join)
	if err != nil || !strings.HasPrefix(join.Command, "KVORUM_JOIN_TOKEN="+join.Token+" kvorum ") ||
		!strings.HasSuffix(join.Command, " --join "+join.Join) {
		t.Errorf("join-token prints %+v: %v", join, err)
	}
	for _, line := range []string{
		`kvorum join-token --endpoints $FREE`,
		`kvorum rejoin --join $FREE`, // it must not select a member that is running
		`ln -s "$(command -v kvorum)" etcdctl && ./etcdctl get a --endpoints https://$KVORUM_ENDPOINTS --command-timeout 1s`,
	} {
		if out, err := term.try(line); err == nil {
			t.Errorf("%s succeeds: %s", line, out)
		}
	}
}
