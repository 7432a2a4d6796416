//go:build process

package world

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/server"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/resolve"
	"github.com/kvorum/kvorum/internal/testenv/memnet"
	"github.com/kvorum/kvorum/internal/transport/socket"
)

// restartDelay is how long a supervisor waits after its process has ended.
const restartDelay = time.Second

// A machine is a host with a directory and processes.
type machine struct {
	// Immutable.
	*memnet.Host
	w         *world
	name, dir string
	addr      netip.Addr

	down    atomic.Int64            // while positive, the supervisor starts no process
	stalls  atomic.Int64            // while positive, the callbacks of programs block
	rejects atomic.Int64            // while positive, the service loads no further settings
	freezes atomic.Int64            // while positive, the loops of a member block
	lags    atomic.Int64            // while positive, a member applies slowly
	parted  atomic.Int64            // while positive, a member cannot reach a peer, and cannot start if that one leads
	faults  atomic.Int64            // the number in progress that have struck this machine
	mutes   atomic.Int64            // the number of those that let no request out
	lost    atomic.Bool             // the machine is broken for good
	clones  atomic.Int64            // the number of processes elsewhere that use its name, or have just done so
	starts  atomic.Int64            // the number of processes so far
	current atomic.Pointer[process] // the supervisor's latest process

	callFault atomic.Pointer[callFault]
	duties    duties
	copies    copies
	polled    atomic.Pointer[polled] // on the disk of a poller: the last content that was not a candidate
	processes sync.Map               // the set of *process that run
}

// addMachines adds machines. They have loopback addresses, so that a connection that misses the simulated network
// cannot leave the real host.
func (w *world) addMachines(names ...string) {
	for _, name := range names {
		addr := netip.AddrFrom4([4]byte{127, 87, 0, byte(1 + len(w.machines))})
		m := &machine{Host: w.network.Host(addr), w: w, name: name, dir: filepath.Join(w.dir, name), addr: addr}
		must(os.Mkdir(m.dir, 0o700))
		w.machines[name] = m
	}
}

func (m *machine) address(port int) string { return fmt.Sprintf("%s:%d", m.addr, port) }
func (m *machine) url(port int) string     { return m.w.scheme(port) + "://" + m.address(port) }

// logf writes a line to the standard error of the machine's processes.
func (m *machine) logf(format string, args ...any) {
	fmt.Fprintf(m.w.output(m.name), format+"\n", args...)
}

// route returns the proxy or balancer through which the machine's clients reach the cluster, or nil.
func (m *machine) route() *machine {
	switch w := m.w; {
	case m.name == programNames[2] && !w.has(withFleet), m.name == proxyProbeName, m.name == idlerName && w.Seed%2 == 0,
		strings.HasPrefix(m.name, "poller"), m.name == proxyTenantName, m.name == httpTenantName:
		return w.machines[proxyName]
	case m.name == podName:
		return w.machines[podProxyName]
	case (m.name == programNames[1] || m.name == agentNames[1]) && w.hasBalancer():
		return w.machines[balancerName]
	}
	return nil
}

// endpoints returns the addresses at which the process reaches the cluster.
func (p *process) endpoints() []string {
	if route := p.route(); route != nil {
		return []string{route.url(clientPort)}
	}
	w := p.w
	urls := w.memberURLs(w.advertisedPort())
	if p.isFirst && w.has(withFormerAddress) { // a later process might start in an outage, and then uses any cluster that responds
		urls = slices.Insert(urls, 0, w.machines[foreignName].url(w.advertisedPort()))
	}
	return urls
}

// A process is one run of a program on a machine.
type process struct {
	// Immutable.
	*machine
	sockets *memnet.Process
	ctx     context.Context // selects the simulated network; ends with the signal that stops the process
	signal  context.CancelCauseFunc
	exited  chan struct{}
	label   string // unique; its goroutines have it in profiles
	isFirst bool   // it is a supervised process that has started before the first step

	ready   atomic.Bool // of a member
	service service     // of a program or agent
	program atomic.Pointer[program]
}

func (m *machine) start() *process {
	p := &process{machine: m, sockets: m.Start(), exited: make(chan struct{}), label: fmt.Sprint(m.name, "/", m.starts.Add(1))}
	p.service.p = p
	ctx := socket.WithListen(resolve.WithNetwork(m.w.ctx, p.dial), p.sockets.Listen)
	p.ctx, p.signal = context.WithCancelCause(ctx)
	return p
}

// run runs the main function of a process.
func (p *process) run(main func(*process) error) (err error) {
	p.processes.Store(p, true)
	defer close(p.exited)
	defer p.processes.Delete(p)
	defer p.kill()
	defer containPanic()
	p.own(func() { err = main(p) })
	return err
}

// own calls a function, and attributes the goroutines that it starts to the process.
func (p *process) own(f func()) {
	pprof.Do(context.Background(), pprof.Labels(processLabel, p.label), func(context.Context) { f() })
}

// adopt attributes the calling goroutine to the process. A goroutine that a timer starts inherits no label, so the goroutines
// that it starts for a connection or a shared watch stream would otherwise not be counted.
func (p *process) adopt() {
	pprof.SetGoroutineLabels(pprof.WithLabels(context.Background(), pprof.Labels(processLabel, p.label)))
}

func (p *process) dial(ctx context.Context, network, address string) (net.Conn, error) {
	p.adopt()
	return p.sockets.Dial(ctx, network, address)
}

// adoptCallers is an option for a client that only the process uses.
func (p *process) adoptCallers() grpc.DialOption {
	return grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, in, out any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
			p.adopt()
			return invoke(ctx, method, in, out, conn, o...)
		})
}

// kill is SIGKILL. The goroutines of the process still have to return, but nobody hears from them again.
func (p *process) kill() {
	p.sockets.Kill()
	p.signal(server.ErrKilled)
}

// terminate is SIGTERM.
func (p *process) terminate() {
	p.w.releases.left(p.name)
	p.signal(nil)
}

func (p *process) isKilled() bool { return context.Cause(p.ctx) == server.ErrKilled }

// supervise runs a process, and starts another whenever it has ended.
func (m *machine) supervise(main func(*process) error) {
	m.w.running.Go(func() {
		for ok := true; ok; ok = pause.For(m.w.ctx, restartDelay) {
			if m.down.Load() > 0 {
				continue
			}
			p := m.start()
			p.isFirst = m.current.Load() == nil
			m.current.Store(p)
			m.w.running.Go(func() {
				_ = p.run(func(p *process) error {
					if err := main(p); p.ctx.Err() == nil {
						m.w.logf("%s has exited: %v", m.name, err)
					}
					return nil
				})
			})
			<-p.ctx.Done()
			if !p.isKilled() || m.isMember() { // a server holds the lock of its directory
				<-p.exited
			}
		}
	})
}

// stop sends a signal to all processes, and keeps the supervisor from starting another until resume is called.
func (m *machine) stop(signal func(*process)) (resume func()) {
	m.down.Add(1)
	m.processes.Range(func(p, _ any) bool {
		signal(p.(*process))
		return true
	})
	return func() { m.down.Add(-1) }
}

// erase kills a member, and empties its disk.
func (m *machine) erase() (resume func()) {
	resume = m.stop((*process).kill)
	<-m.current.Load().exited
	must(os.RemoveAll(m.dataDir()))
	return resume
}

// live returns the supervised process, or nil if none runs.
func (m *machine) live() *process {
	if p := m.current.Load(); p != nil && p.ctx.Err() == nil {
		return p
	}
	return nil
}

// connect returns a client of the process.
func (p *process) connect(user string, options ...grpc.DialOption) *client.Client {
	cfg := client.Config{Endpoints: p.endpoints(), Context: context.WithoutCancel(p.ctx), DialOptions: append(options, p.callFaultOptions()...)}
	if p.w.has(withCallStreams) { // otherwise its interceptors keep a client from using one
		cfg.DialOptions = append(cfg.DialOptions, cluster.WithCarry(failover.CarryAlways))
	}
	if p.w.has(withPasswords) {
		cfg.Username, cfg.Password = user, p.w.passwordOf(user)
	}
	if p.route() == p.w.machines[balancerName] && p.w.has(withHTTP2Balancer) {
		// Calls fail at once there. At its default rate, the repetitions of etcd's library would hide the client's own traffic.
		cfg.BackoffWaitBetween = 250 * time.Millisecond
	}
	if p.usesTLS() {
		must(p.w.tlsFiles().Apply(&cfg))
	}
	c, err := client.New(cfg)
	must(err)
	return c
}
