//go:build process

// Package coord tests locks, elections and queues with real servers, commands and clients.
package coord

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/test/compat/process"
	"github.com/kvorum/kvorum/test/internal/harness"
)

// testTimeout limits each wait. It is generous because the machine may be busy.
const testTimeout = 2 * time.Minute

// site is a member or proxy, as one user sees it.
type site struct {
	t              testing.TB
	addr           string
	user, password string
}

func start(t *testing.T, flags ...string) (site, *process.Server) {
	t.Parallel()
	server := process.Start(t, process.Options{Flags: flags})
	return site{t: t, addr: server.ClientAddr}, server
}

func (s site) caller() harness.Client {
	return harness.Client{Addr: s.addr, User: s.user, Password: s.password}
}

func (s site) client() *clientv3.Client {
	return harness.Connect(s.t, clientv3.Config{Endpoints: []string{s.addr}})
}

type response harness.Response

// field returns a field of a JSON body, without quotes.
func (r response) field(name string) string {
	var fields map[string]json.RawMessage
	_ = json.Unmarshal([]byte(r.Body), &fields)
	return strings.Trim(string(fields[name]), `"`)
}

// claim returns the path of the claim of a job that was taken from a queue.
func (r response) claim(queue string) string {
	return "queues/" + queue + "/claims/" + r.Header.Get("Kvorum-Receipt")
}

// try sends a request such as "POST locks/a?ttl=5".
func (s site) try(ctx context.Context, request, body string) response {
	return response(s.caller().Send(ctx, request, body))
}

// send requires a status, and a body that matches a pattern.
func (s site) send(request, body string, status int, pattern string) response {
	s.t.Helper()
	r := s.try(s.t.Context(), request, body)
	if r.Status != status || !regexp.MustCompile(pattern).MatchString(r.Body) {
		s.t.Fatalf("%s: %d %.500s, want %d %s", request, r.Status, r.Body, status, pattern)
	}
	if _, isTest := s.t.(*testing.T); isTest {
		checkDescribed(s.t, request, r)
	}
	return r
}

func (s site) expect(request string, status int, pattern string) response {
	s.t.Helper()
	return s.send(request, "", status, pattern)
}

// later sends a request that waits.
func (s site) later(request string) <-chan response {
	result := make(chan response, 1)
	go func() { result <- s.try(s.t.Context(), request, "") }()
	return result
}

// until repeats a GET until its body matches.
func (s site) until(path, pattern string) {
	s.t.Helper()
	for began := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		r := s.try(s.t.Context(), "GET "+path, "")
		if regexp.MustCompile(pattern).MatchString(r.Body) {
			return
		}
		if time.Since(began) > testTimeout {
			s.t.Fatalf("%s: %s, want %s", path, r.Body, pattern)
		}
	}
}

// program is a running process, whose standard output and error are read together.
type program struct {
	t testing.TB
	*launch.Child
	out *bufio.Reader
}

func startProgram(t testing.TB, cmd *exec.Cmd) program {
	t.Helper()
	child, output := launch.StartReading(t, cmd)
	return program{t, child, bufio.NewReader(output)}
}

// command returns the command for a line such as "kvorum lock a" or "etcdctl get a", and further arguments. Commands
// that it starts find the binary in $KV.
func (s site) command(line string, args ...string) *exec.Cmd {
	return s.caller().Command(process.Binary(s.t), append(strings.Fields(line), args...)...)
}

func (s site) start(line string, args ...string) program {
	s.t.Helper()
	return startProgram(s.t, s.command(line, args...))
}

// run requires that a command succeeds, and returns its output.
func (s site) run(line string, args ...string) string {
	s.t.Helper()
	return s.start(line, args...).ends(0, "")
}

// prints requires that the next line matches, and returns it.
func (p program) prints(pattern string) string {
	p.t.Helper()
	line, err := p.out.ReadString('\n')
	if line = strings.TrimSuffix(line, "\n"); err != nil || !regexp.MustCompile(pattern).MatchString(line) {
		p.t.Fatalf("%v printed %q (%v), want %s", p.Args, line, err, pattern)
	}
	return line
}

// ends waits until the process and all that it has started have ended, and checks the rest of the output.
func (p program) ends(code int, pattern string) string {
	p.t.Helper()
	rest, err := io.ReadAll(p.out)
	if err != nil {
		p.t.Fatalf("%v or one of its children still runs, after %q", p.Args, rest)
	}
	if got := p.ExitCode(p.t); got != code || !regexp.MustCompile(pattern).Match(rest) {
		p.t.Fatalf("%v ended with %d and %q, want %d and %s", p.Args, got, rest, code, pattern)
	}
	return string(rest)
}
