package dev

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/testenv/port"
)

// testTimeout limits each wait. It is generous because the machine may be busy.
const testTimeout = 2 * time.Minute

// session is a cluster with its user.
type session struct {
	t      *testing.T
	o      Options
	typed  chan string
	screen *screen
	stop   context.CancelFunc
	ended  chan error
	done   chan struct{}
}

func begin(t *testing.T, o Options) *session {
	t.Helper()
	s := &session{t: t, typed: make(chan string), screen: newScreen(), ended: make(chan error, 1), done: make(chan struct{})}
	if o.Port == 0 {
		o.Port = freePort(t, max(o.Nodes, 1))
	}
	o.Commands, o.Out = s.typed, s.screen
	s.o = o
	ctx, cancel := context.WithCancel(context.Background())
	s.stop = cancel
	go func() {
		s.ended <- Run(ctx, o)
		close(s.done)
	}()
	t.Cleanup(func() {
		cancel()
		<-s.done
		if t.Failed() {
			t.Logf("the screen shows:\n%s", s.screen)
		}
	})
	return s
}

// freePort returns a port for the first member such that all ports of the cluster are
// free, and below those that the system chooses for others.
func freePort(t *testing.T, nodes int) int {
	t.Helper()
	for range 100 {
		from := 1100 + rand.IntN(1000)
		all, err := addresses(from, nodes)
		if err != nil {
			t.Fatal(err)
		}
		var addrs []string
		for _, a := range all {
			addrs = append(addrs, fmt.Sprintf("127.0.0.1:%d", a.Client), fmt.Sprintf("127.0.0.1:%d", a.Peer))
		}
		if port.Take(t, addrs...) {
			return from
		}
	}
	t.Fatal("no free ports for a cluster")
	return 0
}

func (s *session) enter(line string) {
	s.t.Helper()
	select {
	case s.typed <- line:
	case <-time.After(testTimeout):
		s.t.Fatalf("%q was not read", line)
	}
}

// expect waits until the screen shows a text after what was expected before, and
// returns its groups.
func (s *session) expect(pattern string) []string {
	s.t.Helper()
	found := s.screen.await(regexp.MustCompile(pattern))
	if found != nil {
		return found
	}
	select {
	case err := <-s.ended:
		s.t.Fatalf("the screen never showed %q: %v", pattern, err)
	default:
		s.t.Fatalf("the screen never showed %q", pattern)
	}
	return nil
}

// end waits for Run to return.
func (s *session) end() error {
	s.t.Helper()
	select {
	case err := <-s.ended:
		return err
	case <-time.After(testTimeout):
		s.t.Fatal("the cluster does not stop")
		return nil
	}
}

func (s *session) client(members ...int) *clientv3.Client {
	s.t.Helper()
	all, err := addresses(s.o.Port, max(s.o.Nodes, 1))
	if err != nil {
		s.t.Fatal(err)
	}
	var endpoints []string
	for _, n := range members {
		endpoints = append(endpoints, fmt.Sprintf("127.0.0.1:%d", all[n-1].Client))
	}
	c, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { c.Close() })
	return c
}

func put(t *testing.T, c *clientv3.Client, key, value string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	for {
		attempt, stop := context.WithTimeout(ctx, 2*time.Second)
		_, err := c.Put(attempt, key, value)
		stop()
		if err == nil {
			return
		}
		if ctx.Err() != nil {
			t.Fatalf("put %s: %v", key, err)
		}
	}
}

func want(t *testing.T, c *clientv3.Client, key, value string, opts ...clientv3.OpOption) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	for {
		r, err := c.Get(ctx, key, opts...)
		if err == nil && len(r.Kvs) == 1 && string(r.Kvs[0].Value) == value {
			return
		}
		select {
		case <-ctx.Done():
			t.Fatalf("get %s: %v, %v; want %s", key, r, err, value)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func TestCluster(t *testing.T) {
	t.Parallel()
	s := begin(t, Options{Nodes: 3})
	dir := s.expect(`3 members are ready. Data and logs: (\S+) \(removed on exit`)[1]
	s.expect(`Ctrl-C`)
	put(t, s.client(1), "a", "1")
	want(t, s.client(3), "a", "1")

	// After the leader was killed, another member leads, and the old leader catches up.
	s.enter("kill leader")
	killed := s.expect(`infra(\d) was killed`)[1]
	leader := s.expect(`infra(\d) is the leader, term \d+`)[1]
	if leader == killed {
		t.Fatalf("infra%s leads, but was killed", leader)
	}
	put(t, s.client(number(t, leader)), "a", "2")
	s.enter("status")
	s.expect(`infra` + killed + ` .* killed`)
	s.enter("start " + killed)
	s.expect(`infra` + killed + ` is ready`)
	want(t, s.client(number(t, killed)), "a", "2", clientv3.WithSerializable())

	// A member may be given by its name.
	s.enter("restart infra" + leader)
	s.expect(`infra` + leader + ` is starting`)
	s.expect(`infra` + leader + ` is ready`)
	put(t, s.client(1, 2, 3), "a", "3")

	// Without a majority there is no leader.
	s.enter("kill 1")
	s.expect(`infra1 was killed`)
	s.enter("kill 2")
	s.expect(`infra2 was killed`)
	s.expect(`no leader: 1 of 3 members are running, writes need 2`)
	s.enter("kill leader")
	s.expect(`kill: there is no leader now`)
	s.enter("kill 2")
	s.expect(`infra2 is not running`)
	s.enter("start 3")
	s.expect(`infra3 is already running`)
	s.enter("start 2")
	s.expect(`infra\d is the leader, term \d+`)
	want(t, s.client(2), "a", "3")

	s.enter("dance")
	s.expect(`unknown command "dance"`)
	s.enter("kill 4")
	s.expect(`there is no member 4: members are 1 to 3`)
	s.enter("help")
	s.expect(`like Ctrl-C`)
	s.enter("quit")
	if err := s.end(); err != nil {
		t.Fatal(err)
	}
	all, err := addresses(s.o.Port, 3)
	if err != nil {
		t.Fatal(err)
	}
	if err := checkFree(all); err != nil {
		t.Errorf("after the end: %v", err)
	}
	if _, err := os.Stat(dir); !os.IsNotExist(err) {
		t.Errorf("%s is left behind (%v)", dir, err)
	}
}

func TestDataDir_KeepsData(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "cluster")
	s := begin(t, Options{DataDir: dir})
	s.expect(`1 member is ready. Data and logs: \S+ \(kept\)`)
	put(t, s.client(1), "a", "1")
	s.enter("kill 1")
	s.expect(`infra1 was killed`)
	s.enter("start 1")
	s.expect(`infra1 is ready`)
	want(t, s.client(1), "a", "1")
	s.stop()
	if err := s.end(); err != nil {
		t.Fatal(err)
	}

	// The ports are part of the data.
	other := Options{DataDir: dir, Port: freePort(t, 1)}
	for other.Port == s.o.Port {
		other.Port = freePort(t, 1)
	}
	if err := Run(t.Context(), other); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("--nodes 1 --port %d", s.o.Port)) {
		t.Errorf("with another port: %v", err)
	}

	again := begin(t, Options{DataDir: dir, Port: s.o.Port})
	again.expect(`ready`)
	want(t, again.client(1), "a", "1")
	again.enter("quit")
	if err := again.end(); err != nil {
		t.Fatal(err)
	}
}

func TestAuthentication_HidesOnlyTheStatus(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "cluster")
	s := begin(t, Options{DataDir: dir})
	s.expect(`Ctrl-C`)
	c := s.client(1)
	if _, err := c.UserAdd(t.Context(), "root", "p"); err != nil {
		t.Fatal(err)
	}
	if _, err := c.UserGrantRole(t.Context(), "root", "root"); err != nil {
		t.Fatal(err)
	}
	if _, err := c.AuthEnable(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.expect(`authentication is enabled: to see the leader`)
	s.enter("status")
	s.expect(`infra1 .* running`)
	s.enter("quit")
	if err := s.end(); err != nil {
		t.Fatal(err)
	}
	again := begin(t, Options{DataDir: dir, Port: s.o.Port})
	again.expect(`1 member is ready`)
	again.enter("quit")
	if err := again.end(); err != nil {
		t.Fatal(err)
	}
}

func TestRun_Refuses(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	port := taken.Addr().(*net.TCPAddr).Port
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		o    Options
		want string
	}{
		{Options{Nodes: 10}, "--nodes 10: a cluster has 1 to 9 members here"},
		{Options{Nodes: -1}, "--nodes -1"},
		{Options{Nodes: 9, Port: 40000}, "choose a port from 1 to 34934"},
		{Options{Port: port}, "--port"},
		{Options{Port: freePort(t, 1), DataDir: file}, "--data-dir"},
		{Options{Port: freePort(t, 1), Settings: []string{"--no-such-thing"}}, "no-such-thing"},
		{Options{Port: freePort(t, 1), Settings: []string{"--listen-metrics-urls=http://127.0.0.1:" + fmt.Sprint(port)}}, "infra1: "},
	} {
		if err := Run(t.Context(), test.o); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%+v: %v, want %q", test.o, err, test.want)
		}
	}
}

func TestAddresses(t *testing.T) {
	all, err := addresses(DefaultPort, NodesMax)
	if err != nil {
		t.Fatal(err)
	}
	got := fmt.Sprint(all[:4])
	if want := "[{infra1 2379 12380} {infra2 22379 22380} {infra3 32379 32380} {infra4 32479 32480}]"; got != want {
		t.Errorf("the members listen on %s, want %s", got, want)
	}
	seen := map[int]bool{}
	for _, a := range all {
		for _, port := range []int{a.Client, a.Peer} {
			if seen[port] {
				t.Errorf("port %d is used twice", port)
			}
			seen[port] = true
		}
	}
}

func number(t *testing.T, text string) (n int) {
	t.Helper()
	if _, err := fmt.Sscan(text, &n); err != nil {
		t.Fatal(err)
	}
	return n
}

// screen keeps what was written to it, and the position up to which it was read.
type screen struct {
	mu struct {
		sync.Mutex
		text string
		read int
	}
	more chan struct{}
}

func newScreen() *screen { return &screen{more: make(chan struct{}, 1)} }

func (s *screen) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.text += string(b)
	select {
	case s.more <- struct{}{}:
	default:
	}
	return len(b), nil
}

func (s *screen) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.text
}

func (s *screen) await(pattern *regexp.Regexp) []string {
	timeout := time.After(testTimeout)
	for {
		if found := s.next(pattern); found != nil {
			return found
		}
		select {
		case <-s.more:
		case <-timeout:
			return nil
		}
	}
}

func (s *screen) next(pattern *regexp.Regexp) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := pattern.FindStringSubmatchIndex(s.mu.text[s.mu.read:])
	if at == nil {
		return nil
	}
	found := pattern.FindStringSubmatch(s.mu.text[s.mu.read:])
	s.mu.read += at[1]
	return found
}
