//go:build process

package compat

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/google/go-cmp/cmp"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

// TestV2Etcdctl checks that etcdctl 3.4, with the v2 API, prints the same with
// kvorum as with etcd 3.4.
func TestV2Etcdctl(t *testing.T) {
	testenv.Campaign(t)
	path, err := exec.LookPath("etcdctl")
	if err != nil {
		t.Skip("etcdctl 3.4 is not installed: apt-get install etcd-client")
	}
	if out, err := exec.Command(path, "version").CombinedOutput(); err != nil || !strings.Contains(string(out), "API version: 3.4") {
		t.Skipf("%s is not etcdctl 3.4: %s (%v)", path, out, err)
	}
	t.Run("kvorum", func(t *testing.T) {
		if rewriting() {
			t.Skip("what etcdctl says is recorded of etcd")
		}
		runV2Etcdctl(t, path, process.Start(t, process.Options{}))
	})
	t.Run("etcd", func(t *testing.T) {
		runV2Etcdctl(t, path, process.Start(t, process.Options{Binary: etcd34(t), Flags: []string{"--enable-v2"}}))
	})
}

// runV2Etcdctl runs a script with two commands: "run" runs each line, "watch"
// runs the second line as soon as the first one is watching.
func runV2Etcdctl(t *testing.T, path string, server *process.Server) {
	command := func(line string) *exec.Cmd {
		cmd := exec.Command(path, append([]string{"--endpoints", server.ClientURL()}, strings.Fields(line)...)...)
		cmd.Env = append(os.Environ(), "ETCDCTL_API=2")
		return cmd
	}
	datadriven.RunTest(t, "testdata/etcdctl/v2", func(t *testing.T, d *datadriven.TestData) string {
		var out strings.Builder
		switch d.Cmd {
		case "run":
			for line := range strings.Lines(d.Input) {
				text, err := command(line).CombinedOutput()
				fmt.Fprintf(&out, "%s\n%s", strings.TrimSuffix(line, "\n"), indent(text))
				if err != nil {
					fmt.Fprintf(&out, "  (%v)\n", err)
				}
			}
		case "watch":
			waits, change, _ := strings.Cut(d.Input, "\n")
			fmt.Fprintf(&out, "%s\n%s", waits, indent(watchWithEtcdctl(t, server, command(waits), command(change))))
		default:
			d.Fatalf(t, "unknown command %q", d.Cmd)
		}
		response := normaliseV2Command(out.String(), server)
		if rewriting() {
			return response
		}
		if diff := cmp.Diff(lines(d.Expected), lines(response)); diff != "" {
			t.Errorf("%s\n-etcd +this server:\n%s", d.Pos, diff)
		}
		return d.Expected
	})
}

// watchWithEtcdctl starts a command that watches, runs the change, and returns
// the first output of the former. exec-watch does not end by itself.
func watchWithEtcdctl(t *testing.T, server *process.Server, waits, change *exec.Cmd) []byte {
	output := &outputBuffer{written: make(chan struct{}, 1)}
	waits.Stdout, waits.Stderr = output, output
	if err := waits.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = waits.Wait() // it may be killed
	}()
	awaitWatcher(t, server)
	if text, err := change.CombinedOutput(); err != nil {
		t.Fatalf("%s (%v)", text, err)
	}
	select {
	case <-ended:
	case <-output.written:
		// The command that exec-watch runs writes its output at once.
	case <-time.After(v2Timeout):
		t.Error("the command has printed nothing")
	}
	_ = waits.Process.Kill() // it may have ended
	<-ended
	return output.text()
}

// awaitWatcher waits until the server has a watcher.
func awaitWatcher(t *testing.T, server *process.Server) {
	s := &v2Script{server: server}
	defer s.hangUp()
	for deadline := time.Now().Add(v2Timeout); ; time.Sleep(10 * time.Millisecond) {
		body, _ := s.request(t, "GET /v2/stats/store", true)
		if !strings.Contains(body, `\"watchers\":0}`) {
			return
		}
		if time.Now().After(deadline) {
			t.Fatal("there is no watcher")
		}
	}
}

type outputBuffer struct {
	written chan struct{}
	mu      struct {
		sync.Mutex
		bytes.Buffer
	}
}

func (s *outputBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case s.written <- struct{}{}:
	default: // already notified
	}
	return s.mu.Write(p)
}

func (s *outputBuffer) text() []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return bytes.Clone(s.mu.Bytes())
}

func indent(text []byte) string {
	var b strings.Builder
	for line := range strings.Lines(string(text)) {
		if strings.TrimSpace(line) != "" {
			b.WriteString("  " + strings.TrimSuffix(line, "\n") + "\n")
		}
	}
	return b.String()
}

func normaliseV2Command(text string, server *process.Server) string {
	text = strings.ReplaceAll(text, server.ClientAddr, "CLIENT")
	text = strings.ReplaceAll(text, server.PeerAddr, "PEER")
	text = expirations.ReplaceAllString(text, `"expiration":"TIME"`)
	text = v2CommandIndexes.ReplaceAllString(text, "${1}#")
	return memberIDs.ReplaceAllString(text, "ID")
}

var v2CommandIndexes = regexp.MustCompile(`((?:Created-|Modified-|  )Index: |(?:created|modified)Index":|/0{8}|\[|Error: \d+: .* \[)\d+\]?`)
