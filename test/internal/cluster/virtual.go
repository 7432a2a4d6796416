package cluster

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/cli/clientcmd"
	"github.com/kvorum/kvorum/internal/monitoring/logging"
	"github.com/kvorum/kvorum/internal/proxy"
	"github.com/kvorum/kvorum/internal/system/resolve"
	"github.com/kvorum/kvorum/internal/testenv/harness/virtual"
	"github.com/kvorum/kvorum/internal/testenv/memnet"
	"github.com/kvorum/kvorum/internal/transport/socket"
)

// Virtual runs a test on virtual time, once its cluster serves. The comment of package world lists what virtual time cannot
// show. The test must not be parallel, because commands change global state.
func Virtual(t *testing.T, o Options, test func(t *testing.T, c *Cluster)) {
	t.Helper()
	if o.needsProcesses() {
		t.Fatalf("these options require processes: %+v", o)
	}
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // synctest then reports the goroutines that are left
		b := &virtualTime{network: memnet.New(1, 500*time.Microsecond)}
		b.c = &Cluster{Options: o, t: t, backend: b, Clients: b.network.Host(Address(100))}
		b.c.Sockets = b.c.Clients.Start()
		b.c.HTTP = &http.Client{Timeout: timeout, Transport: &http.Transport{DialContext: b.dial, DisableKeepAlives: true}}
		b.c.bootstrap()
		test(t, b.c)
	})
}

// The first call of signal.Notify creates channels of the runtime. They must not belong to the bubble of some command.
func init() {
	c := make(chan os.Signal, 1)
	signal.Notify(c, os.Interrupt)
	signal.Stop(c)
}

func (o Options) needsProcesses() bool {
	return o.LastRelease > 0 || o.Etcd || o.DNS || o.Unprivileged || o.LastReleaseClients || o.SecurePeers
}

// Address returns the address of a host on virtual time. Servers have the numbers from 1, and the clients have 100. It is a
// loopback address, so that a connection that misses the simulated network cannot leave the real host.
func Address(number int) netip.Addr { return netip.AddrFrom4([4]byte{127, 87, 1, byte(number)}) }

// virtualTime is the backend that runs everything within the test.
type virtualTime struct {
	c       *Cluster
	network *memnet.Network
	servers int
}

func (b *virtualTime) place() place {
	b.servers++
	addr := Address(b.servers)
	return place{host: b.network.Host(addr), client: addr.String() + ":379", peer: addr.String() + ":380", advertisedPeer: addr.String() + ":380"}
}

func (b *virtualTime) tempDir() string { return virtual.TempDir(b.c.t) }

func (b *virtualTime) dial(ctx context.Context, network, address string) (net.Conn, error) {
	return b.c.Sockets.Dial(ctx, network, address)
}

// A virtualRun is a server on goroutines of the test.
type virtualRun struct {
	host    *memnet.Host
	sockets *memnet.Process
	out     output

	exited         <-chan struct{}
	err            error // with which a member has ended by itself; set before exited is closed
	ready          func(context.Context) error
	shutDown, halt func() // both may return before the end
}

func (b *virtualTime) newRun(s *Server) (*virtualRun, *slog.Logger) {
	r := &virtualRun{host: s.Host, sockets: s.Host.Start()}
	return r, logging.NewTerminal(io.MultiWriter(b.c.t.Output(), &r.out), slog.LevelInfo).With("server", s.Name)
}

func (b *virtualTime) launchMember(m *Member) run {
	t := b.c.t
	t.Helper()
	r, logger := b.newRun(&m.Server)
	server, err := virtual.Start(context.Background(), virtual.Options{
		Flags: append([]string{"--unsafe-no-fsync"}, m.Flags...), Sockets: r.sockets, Logger: logger,
		Failed: func(err error) {
			r.err = err
			switch {
			case err != nil && m.mayFail.Load():
				fmt.Fprintln(io.MultiWriter(t.Output(), &r.out), err) // as the program would
			case err != nil || !m.mayBeRemoved.Load():
				t.Errorf("%s has ended: %v", m.Name, err)
			}
		},
	})
	Must(t, err)
	r.exited, r.ready, r.halt = server.Exited(), server.AwaitReady, server.Kill
	r.shutDown = func() {
		if err := server.Stop(); err != nil {
			t.Errorf("stop %s: %v", m.Name, err)
		}
	}
	t.Cleanup(r.kill)
	return r
}

func (b *virtualTime) launchProxy(p *Proxy) run {
	t := b.c.t
	if len(p.Flags) > 0 {
		t.Fatalf("the flags %q of a proxy require processes", p.Flags)
	}
	r, logger := b.newRun(&p.Server)
	listening, exited := make(chan struct{}), make(chan struct{})
	o := proxy.Options{
		Endpoints: b.c.URLs(), Listen: p.Addr, Namespace: p.namespace, Logger: logger, Listening: func(net.Addr) { close(listening) },
	}
	if b.c.CA != nil {
		o.Upstream.TrustedCAFile, o.Clients.CertFile, o.Clients.KeyFile = b.c.CAFile, p.cert, p.key
	}
	ctx, stop := context.WithCancelCause(socket.WithListen(resolve.WithNetwork(context.Background(), r.sockets.Dial), r.sockets.Listen))
	go func() {
		defer close(exited)
		if err := proxy.Run(ctx, o); err != nil && context.Cause(ctx) != net.ErrClosed {
			t.Errorf("the proxy has failed: %v", err)
		}
	}()
	r.exited, r.shutDown = exited, func() { stop(nil) }
	r.halt = func() {
		r.sockets.Kill() // a proxy has only an orderly shutdown, which its clients must not see
		stop(net.ErrClosed)
	}
	r.ready = func(ctx context.Context) error {
		select {
		case <-listening:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	t.Cleanup(r.stop)
	return r
}

func (r *virtualRun) Exited() <-chan struct{}         { return r.exited }
func (r *virtualRun) probe(ctx context.Context) error { return r.ready(ctx) }
func (r *virtualRun) freeze() (thaw func())           { return r.host.Freeze() }
func (r *virtualRun) failed() bool                    { return r.err != nil }
func (r *virtualRun) log() string                     { return r.out.String() }
func (r *virtualRun) pid() int                        { return 0 }

func (r *virtualRun) stop() {
	r.shutDown()
	<-r.exited
	r.sockets.Kill()
}

func (r *virtualRun) kill() {
	r.halt()
	r.sockets.Kill()
	<-r.exited
}

func (b *virtualTime) launchCommand(u User, args []string, stdout, stderr io.Writer) *Command {
	flags := []string{"--endpoints=" + strings.Join(u.Endpoints, ",")}
	if u.Name != "" {
		flags = append(flags, "--user="+u.Name+":"+Password)
	}
	if b.c.CA != nil {
		flags = append(flags, "--cacert="+b.c.CAFile)
	}
	root := clientcmd.New(args[0])
	root.SetArgs(slices.Concat(flags, args[1:]))
	root.SetIn(strings.NewReader(u.Input))
	root.SetOut(stdout)
	root.SetErr(stderr)

	ctx, cancel := context.WithCancel(b.c.Network())
	c := &Command{t: u.t, args: args, ended: make(chan struct{})}
	c.signal = func(s os.Signal) {
		if s != syscall.SIGINT && s != syscall.SIGTERM {
			u.t.Fatalf("the signal %q requires processes", s)
		}
		cancel()
	}
	go func() {
		defer close(c.ended)
		c.code = clientcmd.Run(ctx, root)
	}()
	u.t.Cleanup(func() {
		cancel()
		<-c.ended
	})
	return c
}
