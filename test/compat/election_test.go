//go:build process

package compat

import (
	"bufio"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

// TestElectionWithPassword runs examples/leader, which uses etcd's client
// library, with a cluster that requires users to log in. It kills the leader of
// the cluster together with the elected candidate.
func TestElectionWithPassword(t *testing.T) {
	testenv.Campaign(t)
	servers := process.StartCluster(t, 3, process.Options{Flags: []string{"--bcrypt-cost=4"}})
	requireUsers(t, servers[0], "election/")
	path := filepath.Join(t.TempDir(), "leader")
	build := exec.Command("go", "build", "-o", path, "../../examples/leader")
	build.Env = testenv.CallerEnviron()
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}

	if out := startCandidate(t, path, servers, "a", "wrong", "60").ends(t); !strings.Contains(out, "authentication failed") {
		t.Errorf("with a wrong password the program printed %s", out)
	}
	if out := startCandidate(t, path, servers, "a", "", "60").ends(t); !strings.Contains(out, "user name is empty") {
		t.Errorf("without a password the program printed %s", out)
	}

	// Only the candidate that is killed has a short lease.
	a := startCandidate(t, path, servers, "a", appPassword, "5")
	a.leads(t)
	b := startCandidate(t, path, servers, "b", appPassword, "60")
	b.prints(t, "a leads since revision ")
	token := logIn(t, servers[0])

	leader, others := separateLeader(t, servers)
	leader.Kill()
	a.kill()
	b.leads(t)
	for _, s := range others {
		wantValid(t, s, token)
		wantValid(t, s, logIn(t, s))
	}

	c := startCandidate(t, path, others, "c", appPassword, "60")
	c.prints(t, "b leads since revision ")
	if err := b.cmd.Process.Signal(os.Interrupt); err != nil { // it resigns
		t.Fatal(err)
	}
	c.leads(t)
}

// readyTime is generous, for a busy machine: a lease has to expire, after the
// election of a new leader.
const readyTime = 2 * time.Minute

func logIn(t *testing.T, s *process.Server) string {
	t.Helper()
	r, err := connect(t, s).Authenticate(deadline(t), appUser, appPassword)
	want(t, err)
	return r.Token
}

// wantValid checks that a token is valid on s: that it permits to read some keys,
// and no others.
func wantValid(t *testing.T, s *process.Server, token string) {
	t.Helper()
	ctx := metadata.AppendToOutgoingContext(deadline(t), rpctypes.TokenFieldNameGRPC, token)
	c := connect(t, s)
	_, err := c.Get(ctx, "election/x")
	want(t, err)
	if _, err := c.Get(ctx, "other"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("a read without permission: %v", err)
	}
}

func separateLeader(t *testing.T, servers []*process.Server) (leader *process.Server, others []*process.Server) {
	t.Helper()
	for _, s := range servers {
		c, err := clientv3.New(clientv3.Config{Endpoints: []string{s.ClientURL()}, Username: appUser, Password: appPassword, DialTimeout: callTime})
		want(t, err)
		r, err := c.Status(deadline(t), s.ClientURL())
		c.Close()
		want(t, err)
		if r.Leader == r.Header.MemberId {
			leader = s
		} else {
			others = append(others, s)
		}
	}
	if leader == nil {
		t.Fatal("no member leads")
	}
	return leader, others
}

// candidate is a running examples/leader.
type candidate struct {
	name  string
	cmd   *exec.Cmd
	lines chan string // closed at its end
}

func startCandidate(t *testing.T, path string, servers []*process.Server, name, password, ttl string) *candidate {
	t.Helper()
	var endpoints []string
	for _, s := range servers {
		endpoints = append(endpoints, s.ClientAddr)
	}
	args := []string{"-endpoints", strings.Join(endpoints, ","), "-name", name, "-ttl", ttl}
	if password != "" {
		args = append(args, "-user", appUser)
	}
	c := &candidate{name: name, cmd: exec.Command(path, args...), lines: make(chan string, 1000)}
	c.cmd.Env = append(os.Environ(), "PASSWORD="+password)
	out, err := c.cmd.StdoutPipe()
	want(t, err)
	c.cmd.Stderr = c.cmd.Stdout
	want(t, c.cmd.Start())
	go func() {
		defer close(c.lines)
		for scan := bufio.NewScanner(out); scan.Scan(); {
			c.lines <- scan.Text()
		}
	}()
	t.Cleanup(c.kill)
	return c
}

func (c *candidate) kill() {
	_ = c.cmd.Process.Kill() // it may have exited already
	for range c.lines {      // Wait must follow the last read
	}
	_ = c.cmd.Wait()
}

// leads waits until c is elected.
func (c *candidate) leads(t *testing.T) {
	t.Helper()
	c.prints(t, "I lead, at revision ")
}

// prints waits for a line that begins with text.
func (c *candidate) prints(t *testing.T, text string) {
	t.Helper()
	late := time.After(readyTime)
	var before []string
	for {
		select {
		case line, running := <-c.lines:
			if !running {
				t.Fatalf("%s ended without printing %q:\n%s", c.name, text, strings.Join(before, "\n"))
			}
			if strings.HasPrefix(line, text) {
				return
			}
			before = append(before, line)
		case <-late:
			t.Fatalf("%s has not printed %q:\n%s", c.name, text, strings.Join(before, "\n"))
		}
	}
}

// ends waits for the end of a program that fails, and returns its output.
func (c *candidate) ends(t *testing.T) string {
	t.Helper()
	late := time.AfterFunc(readyTime, func() { _ = c.cmd.Process.Kill() })
	defer late.Stop()
	var all []string
	for line := range c.lines {
		all = append(all, line)
	}
	return strings.Join(all, "\n")
}
