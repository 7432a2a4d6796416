package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/cputime"
	"github.com/kvorum/kvorum/internal/testenv/harness"
	"github.com/kvorum/kvorum/internal/testenv/load"
	"github.com/kvorum/kvorum/internal/testenv/port"
)

// product is a server program under test.
type product struct {
	name   string
	column int // of its figures
	binary string
	source string       // the directory of a baseline that was built from a commit
	secure *certificate // nil: no TLS
	mutual bool         // with secure: mTLS, for clients and between members
	flags  []string     // additional ones

	wrappers [][]string // for each member, a command that runs it; default: none
}

// peerURL returns the URL of a peer address.
func (p product) peerURL(addr string) string {
	if p.mutual {
		return "https://" + addr
	}
	return "http://" + addr
}

// isEtcd reports whether the program has etcd's command line, as kvorum does under that name.
func (p product) isEtcd() bool { return strings.HasPrefix(filepath.Base(p.binary), "etcd") }

// url returns the URL of a client address.
func (p product) url(addr string) string {
	if p.secure != nil {
		return "https://" + addr
	}
	return "http://" + addr
}

func (p product) trust() *tls.Config {
	if p.secure == nil {
		return nil
	}
	return p.secure.trust.Clone()
}

// command returns the program and its subcommand: kvorum needs one unless it is
// called etcd.
func (p product) command() []string {
	if p.isEtcd() {
		return []string{p.binary}
	}
	return []string{p.binary, "server"}
}

// server is a process of a product with its own data directory, which can be
// restarted. With several members it is the leader.
type server struct {
	product
	dir     string // contains data and output of the process
	client  string // host:port
	peer    string
	initial string // the flag that lists the members of its cluster
	number  int    // in initial
	version string // of ZooKeeper or JetStream, as it reports it
	others  []*server
	process *exec.Cmd
	exited  chan struct{}
}

// newServer starts a cluster with new data directories in dir, waits until it
// is healthy, and returns its leader.
func newServer(ctx context.Context, p product, dir string, members int) (_ *server, err error) {
	if p.isZooKeeper() {
		return newZooKeeper(ctx, p, dir, members)
	}
	if p.isJetStream() {
		return newJetStream(ctx, p, dir, members)
	}
	var all []*server
	defer func() {
		if err != nil {
			for _, s := range all {
				s.remove()
			}
		}
	}()
	for number := range members {
		s, err := newMember(p, dir)
		if err != nil {
			return nil, err
		}
		s.number = number
		all = append(all, s)
	}
	for _, s := range all {
		s.initial = initialCluster(all)
		if err := s.start(); err != nil {
			return nil, err
		}
	}
	for _, s := range all {
		if err := s.healthy(ctx); err != nil {
			return nil, err
		}
	}
	lead, err := leader(ctx, all)
	if err != nil {
		return nil, err
	}
	lead.others = slices.DeleteFunc(slices.Clone(all), func(s *server) bool { return s == lead })
	return lead, nil
}

// newMember returns a server with a new directory in dir and free ports, without starting it.
func newMember(p product, dir string) (s *server, err error) {
	s = &server{product: p}
	if s.client, err = port.Find(); err != nil {
		return nil, err
	}
	if s.peer, err = port.Find(); err != nil {
		return nil, err
	}
	s.dir, err = os.MkdirTemp(dir, p.name+"-")
	return s, err
}

// initialCluster returns the flag --initial-cluster.
func initialCluster(members []*server) string {
	return harness.InitialCluster(members, (*server).identity)
}

func (s *server) identity() harness.Member {
	peers := s.peerURL(s.peer)
	return harness.Member{Name: s.member(), DataDir: s.data(), ClientURL: s.url(s.client), PeerURL: peers, AdvertisedPeerURL: peers}
}

// leader waits until there is a leader, and returns it.
func leader(ctx context.Context, all []*server) (found *server, err error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	err = all[0].poll(ctx, 10*time.Millisecond, func() error {
		for _, s := range all {
			metrics, err := s.get(ctx, "/metrics")
			if err != nil {
				return err
			}
			if bytes.Contains(metrics, []byte("\netcd_server_is_leader 1\n")) {
				found = s
				return nil
			}
		}
		return errors.New("there is no leader")
	})
	return found, err
}

// members returns all members, beginning with this one.
func (s *server) members() []*server { return append([]*server{s}, s.others...) }

// addresses returns those of the other members for clients.
func (s *server) addresses() (all []string) {
	for _, other := range s.others {
		all = append(all, other.client)
	}
	return all
}

// member returns the name of the member.
func (s *server) member() string { return filepath.Base(s.dir) }

func (s *server) data() string   { return filepath.Join(s.dir, "data") }
func (s *server) output() string { return filepath.Join(s.dir, "output") }

// spawn starts a program that appends its output to a file, and ends with this process.
func spawn(command []string, file string) (*exec.Cmd, error) {
	output, err := os.OpenFile(file, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer output.Close()
	process := exec.Command(command[0], command[1:]...)
	process.Stdout, process.Stderr = output, output
	process.Env = plainEnvironment()
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	return process, process.Start()
}

func (s *server) start() error {
	const quota = 64 << 30 // more than any load writes
	command := slices.Concat(s.command(), s.identity().Flags(s.initial, fmt.Sprint("--quota-backend-bytes=", quota)), s.flags)
	if s.secure != nil {
		command = append(command, "--cert-file", s.secure.certFile, "--key-file", s.secure.keyFile)
	}
	if s.mutual {
		cert, key := s.secure.certFile, s.secure.keyFile
		command = append(command, "--client-cert-auth", "--trusted-ca-file", cert,
			"--peer-cert-file", cert, "--peer-key-file", key, "--peer-client-cert-auth", "--peer-trusted-ca-file", cert)
	}
	if s.wrappers != nil {
		command = slices.Concat(s.wrappers[s.number], command)
	}
	return s.launch(command)
}

// launch starts the process.
func (s *server) launch(command []string) error {
	process, err := spawn(command, s.output())
	if err != nil {
		return fmt.Errorf("start %s: %w", s.name, err)
	}
	exited := make(chan struct{})
	s.process, s.exited = process, exited
	go func() {
		process.Wait() // callers that need the server report its output
		close(exited)
	}()
	return nil
}

// plainEnvironment returns the environment without variables that configure Go
// programs or the servers.
func plainEnvironment() []string {
	var kept []string
	for _, e := range os.Environ() {
		name, _, _ := strings.Cut(e, "=")
		switch {
		case name == "GOMAXPROCS", name == "GOGC", name == "GOMEMLIMIT", name == "GODEBUG":
		case strings.HasPrefix(name, "ETCD_"), strings.HasPrefix(name, "KVORUM_"):
		default:
			kept = append(kept, e)
		}
	}
	return kept
}

// healthy waits until the server is healthy.
func (s *server) healthy(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	return s.poll(ctx, 10*time.Millisecond, func() error {
		_, err := s.get(ctx, "/health")
		return err
	})
}

// get sends an HTTP request to the server.
func (s *server) get(ctx context.Context, path string) ([]byte, error) {
	client := http.Client{Transport: &http.Transport{TLSClientConfig: s.trust(), DisableKeepAlives: true}}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url(s.client)+path, nil)
	if err != nil {
		return nil, err
	}
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, errors.New(response.Status)
	}
	return io.ReadAll(response.Body)
}

// poll calls try until it succeeds, the process exits or ctx ends.
func (s *server) poll(ctx context.Context, every time.Duration, try func() error) error {
	for {
		err := try()
		if err == nil {
			return nil
		}
		select {
		case <-time.After(every):
		case <-s.exited:
			return fmt.Errorf("%s ended; its last output: %s", s.name, s.outputTail())
		case <-ctx.Done():
			return fmt.Errorf("%s is not ready: %w; its last output: %s", s.name, errors.Join(err, context.Cause(ctx)), s.outputTail())
		}
	}
}

func (s *server) outputTail() string {
	text, err := os.ReadFile(s.output())
	if err != nil {
		return err.Error()
	}
	return string(bytes.TrimSpace(text[max(len(text)-1000, 0):]))
}

// stop sends a signal, and returns how long the process took to exit.
func (s *server) stop(signal syscall.Signal) (time.Duration, error) {
	began := time.Now()
	if err := s.process.Process.Signal(signal); err != nil {
		return 0, fmt.Errorf("stop %s: %w; its last output: %s", s.name, err, s.outputTail())
	}
	select {
	case <-s.exited:
		return time.Since(began), nil
	case <-time.After(time.Minute):
		return 0, fmt.Errorf("%s did not stop within a minute of %v", s.name, signal)
	}
}

// remove kills the processes and deletes their files.
func (s *server) remove() {
	for _, other := range s.others {
		other.remove()
	}
	if s.process != nil && s.process.Process != nil {
		s.process.Process.Kill() // fails only if it has exited
		<-s.exited
	}
	if err := os.RemoveAll(s.dir); err != nil {
		progress("%v", err)
	}
}

// run calls bench.runLoad with this server. Any wrong response is an error.
func (s *server) run(ctx context.Context, l load.Load, o load.Options) (*load.Result, error) {
	result, err := load.Run(ctx, l, s.at(o))
	if err == nil {
		err = result.Err()
	}
	return result, err
}

// at returns the options with the address of this server.
func (s *server) at(o load.Options) load.Options {
	o.Addr, o.TLS = s.client, s.trust()
	if o.Meter == nil {
		o.Meter = s.cpu
	}
	return o
}

// cpu returns the CPU time, user and system, of all members.
func (s *server) cpu() (time.Duration, error) {
	used, err := cputime.Of(s.process.Process.Pid)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%s ended; its last output: %s", s.name, s.outputTail())
	}
	for _, other := range s.others {
		theirs, otherErr := other.cpu()
		used, err = used+theirs, errors.Join(err, otherErr)
	}
	return used, err
}

// resident returns the resident memory of the process in bytes.
func (s *server) resident() (int64, error) {
	kib, err := s.procNumber("status", "VmRSS")
	return kib << 10, err
}

// procNumber returns a field of one of the process's files in /proc.
func (s *server) procNumber(file, field string) (int64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", s.process.Process.Pid, file))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(text)) {
		if rest, ok := strings.CutPrefix(line, field+":"); ok {
			return strconv.ParseInt(strings.Fields(rest)[0], 10, 64)
		}
	}
	return 0, fmt.Errorf("no %s in %s", field, file)
}

// steadyMemory waits until the resident memory has not changed by more than 1 %
// for ten seconds, but at most 40, and returns it: kvorum returns memory that it no longer needs
// after three seconds without much work.
func (s *server) steadyMemory(ctx context.Context) (int64, error) {
	const steps, steady = 40, 10
	low, high, since := int64(0), int64(0), 0
	for range steps {
		now, err := s.resident()
		if err != nil {
			return 0, err
		}
		low, high = min(low, now), max(high, now)
		if since++; high-low > high/100 {
			low, high, since = now, now, 0
		}
		if since > steady {
			return now, nil
		}
		if err := wait(ctx, time.Second); err != nil {
			return 0, err
		}
	}
	return s.resident()
}

// awaitIdle waits until the processes use less than a tenth of a core, but at
// most ten seconds, so that background work of one does not affect the other.
func awaitIdle(ctx context.Context, servers ...*server) error {
	return awaitIdleWithin(ctx, 10*time.Second, servers...)
}

func awaitIdleWithin(ctx context.Context, limit time.Duration, servers ...*server) error {
	const step = 200 * time.Millisecond
	var before time.Duration
	for range limit / step {
		var used time.Duration
		for _, s := range servers {
			cpu, err := s.cpu()
			if err != nil {
				return err
			}
			used += cpu
		}
		if used-before < step/10 {
			return nil
		}
		before = used
		if err := wait(ctx, step); err != nil {
			return err
		}
	}
	return nil
}

func wait(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// disk returns the size of the data directory in bytes: allocated blocks, like
// du, so preallocated space counts and holes do not.
func (s *server) disk() (int64, error) {
	if _, err := os.Stat(s.data()); err != nil {
		return 0, err
	}
	var sum int64
	err := filepath.WalkDir(s.data(), func(_ string, entry fs.DirEntry, err error) error {
		if err == nil {
			var info fs.FileInfo
			if info, err = entry.Info(); err == nil {
				sum += info.Sys().(*syscall.Stat_t).Blocks * 512
			}
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil // a running server may remove files
		}
		return err
	})
	return sum, err
}
