//go:build process && unix

package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/harness"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/network"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/program"
)

// serverAccount runs the servers of an unprivileged cluster.
const serverAccount = Nobody - 1

// pooled sends the HTTP requests of all tests with processes.
var pooled = &http.Client{Timeout: timeout, Transport: &http.Transport{MaxIdleConnsPerHost: 1000}}

// Start starts a cluster of processes, and returns when it serves.
func Start(t testing.TB, o Options) *Cluster {
	t.Helper()
	c := newProcesses(t, o)
	c.bootstrap()
	return c
}

// At returns a user of any server at HOST:PORT, such as nginx.
func At(t testing.TB, addr string) User {
	return User{Endpoints: []string{"http://" + addr}, t: t, c: newProcesses(t, Options{})}
}

// processes is the backend that runs kvorum's program.
type processes struct {
	c *Cluster

	mu     sync.Mutex
	copies map[string]string // of programs, for other accounts
}

func newProcesses(t testing.TB, o Options) *Cluster {
	b := &processes{copies: map[string]string{}}
	b.c = &Cluster{Options: o, HTTP: pooled, t: t, backend: b}
	if o.Secure {
		b.c.HTTP = &http.Client{Timeout: timeout, Transport: new(http.Transport)}
		t.Cleanup(b.c.HTTP.CloseIdleConnections)
	}
	return b.c
}

func (b *processes) place() place {
	t := b.c.t
	p := place{client: port.Free(t), peer: port.Free(t)}
	p.advertisedPeer = p.peer
	if b.c.Options.Distant {
		link, way := network.New(), network.Way{}
		link.Set(network.Fault{Delay: roundTrip / 2}, way)
		p.advertisedPeer = link.ListenOpaque(t, p.peer, func(net.Conn) network.Way { return way })
	}
	return p
}

func (b *processes) tempDir() string {
	if b.c.Options.Unprivileged {
		return SharedDir(b.c.t)
	}
	return b.c.t.TempDir()
}

// SharedDir returns a new directory that all accounts can write.
func SharedDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "kvorum-shared")
	Must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	Must(t, os.Chmod(dir, 0o777|os.ModeSticky))
	return dir
}

func (b *processes) dial(ctx context.Context, network, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, address)
}

// command returns a command that runs a program under the name args[0], as an account unless that is 0.
func (b *processes) command(t testing.TB, path string, args []string, account uint32) *exec.Cmd {
	t.Helper()
	cmd := &exec.Cmd{Path: path, Args: args, Env: os.Environ()}
	if account == 0 {
		return cmd
	}
	if os.Geteuid() != 0 {
		testenv.Missing(t, "only root can run programs under other accounts")
	}
	cmd.Path, cmd.Dir = b.shared(path), SharedDir(t)
	cmd.Env = append(cmd.Env, "HOME="+cmd.Dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: account, Gid: account}}
	return cmd
}

// shared returns a copy of a program that all accounts can run. Another process writes it, because a child that this one
// forks meanwhile would hold the file open, and the kernel refuses to run such a file.
func (b *processes) shared(path string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.copies[path] == "" {
		b.copies[path] = filepath.Join(SharedDir(b.c.t), filepath.Base(path))
		if out, err := exec.Command("install", "-m", "755", path, b.copies[path]).CombinedOutput(); err != nil {
			b.c.t.Errorf("copy %s: %v: %s", path, err, out)
		}
	}
	return b.copies[path]
}

// A process is a run of a server.
type process struct {
	*launch.Child
	serves func(context.Context) error
}

// binary returns the program of the last release, or of this source.
func binary(t testing.TB, lastRelease bool) string {
	t.Helper()
	if lastRelease {
		return program.Build(t, program.Last().Commit)
	}
	return program.Current(t)
}

func (b *processes) launchServer(s *Server, path string, args []string) *process {
	b.c.t.Helper()
	var account uint32
	if b.c.Options.Unprivileged {
		account = serverAccount
	}
	cmd := b.command(b.c.t, path, args, account)
	cmd.Env = append(cmd.Env, s.Variables...)
	return &process{Child: launch.Start(b.c.t, cmd)}
}

// launchMember starts each program under etcd's name, so that they take the same flags.
func (b *processes) launchMember(m *Member) run {
	t := b.c.t
	t.Helper()
	path := binary(t, m.runsLastRelease)
	if b.c.Options.Etcd {
		path = program.Etcd(t, "server")
	}
	p := b.launchServer(&m.Server, path, append([]string{"etcd"}, m.Flags...))
	p.serves = func(ctx context.Context) error {
		conn := m.User().Conn()
		defer conn.Close()
		return harness.Serves(ctx, conn)
	}
	return p
}

func (b *processes) launchProxy(proxy *Proxy) run {
	b.c.t.Helper()
	args := []string{
		"kvorum", "proxy", "--endpoints=" + strings.Join(b.c.URLs(), ","), "--listen-addr=" + proxy.Addr, "--namespace=" + proxy.namespace,
	}
	if b.c.CA != nil {
		args = append(args, "--cacert="+b.c.CAFile, "--cert-file="+proxy.cert, "--key-file="+proxy.key)
	}
	p := b.launchServer(&proxy.Server, binary(b.c.t, proxy.runsLastRelease), append(args, proxy.Flags...))
	p.serves = func(context.Context) error {
		if !strings.Contains(p.log(), "started gRPC proxy") {
			return errors.New("it does not listen")
		}
		return nil
	}
	return p
}

// PeakMiB returns the most resident memory that the server's process has had. It requires Linux.
func (s *Server) PeakMiB() int {
	s.c.t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.PID()))
	Must(s.c.t, err)
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	var peakKiB int
	Must(s.c.t, ErrorOf(fmt.Sscan(rest, &peakKiB)))
	return peakKiB >> 10
}

func (p *process) probe(ctx context.Context) error { return p.serves(ctx) }
func (p *process) stop()                           { p.Stop() }
func (p *process) kill()                           { p.Kill() }
func (p *process) failed() bool                    { return !p.ProcessState.Success() }
func (p *process) log() string                     { return p.Log.String() }
func (p *process) pid() int                        { return p.Process.Pid }

func (p *process) freeze() (thaw func()) {
	p.Signal(syscall.SIGSTOP)
	return func() { p.Signal(syscall.SIGCONT) }
}

// Command returns what Start would run, for a test that changes it and then calls Launch. It has timeouts for a busy machine.
// Its children inherit the user's settings, and find the program in $KV.
func (u User) Command(line string, args ...string) *exec.Cmd {
	u.t.Helper()
	cmd := u.c.backend.(*processes).command(u.t, binary(u.t, u.LastRelease), commandLine(line, args), u.Account)
	cmd.Env = append(cmd.Env, "KV="+cmd.Path, "KVORUM_ENDPOINTS="+strings.Join(u.Endpoints, ","),
		"KVORUM_COMMAND_TIMEOUT=1m", "KVORUM_DIAL_TIMEOUT=1m")
	if u.Name != "" {
		cmd.Env = append(cmd.Env, "KVORUM_USER="+u.Name+":"+Password)
	}
	if u.c.CA != nil {
		cmd.Env = append(cmd.Env, "KVORUM_CACERT="+u.c.CAFile)
	}
	if u.Input != "" {
		cmd.Stdin = strings.NewReader(u.Input)
	}
	return cmd
}

func (b *processes) launchCommand(u User, args []string, stdout, stderr io.Writer) *Command {
	u.t.Helper()
	return launchTo(u.t, u.Command(args[0], args[1:]...), stdout, stderr)
}

// Launch starts any program.
func Launch(t testing.TB, cmd *exec.Cmd) *Command {
	t.Helper()
	out := new(output)
	return launchTo(t, cmd, out, out).reading(out)
}

func launchTo(t testing.TB, cmd *exec.Cmd, stdout, stderr io.Writer) *Command {
	t.Helper()
	// Package exec would create these pipes too, but then Kill would wait for the descendants that hold them.
	var copying sync.WaitGroup
	pipeTo := func(to io.Writer) *os.File {
		r, w, err := os.Pipe()
		Must(t, err)
		t.Cleanup(func() { r.Close() })
		copying.Go(func() { _, _ = io.Copy(to, r) }) // fails only after the test has ended
		return w
	}
	out := pipeTo(stdout)
	defer out.Close()
	cmd.Stdout, cmd.Stderr = out, out
	if stderr != stdout {
		errs := pipeTo(stderr)
		defer errs.Close()
		cmd.Stderr = errs
	}
	child := launch.Start(t, cmd)
	c := &Command{Child: child, t: t, args: cmd.Args, signal: child.Signal, ended: make(chan struct{})}
	go func() {
		defer close(c.ended)
		<-child.Exited()
		copying.Wait()
		c.code = child.ProcessState.ExitCode()
	}()
	return c
}
