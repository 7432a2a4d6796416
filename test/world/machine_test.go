package world

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/base/resolve"
	"github.com/kvorum/kvorum/internal/base/socket"
	"github.com/kvorum/kvorum/server"
	"github.com/kvorum/kvorum/test/internal/memnet"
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
	lost    atomic.Bool             // the machine is broken for good
	hasKeys atomic.Bool             // a service has accepted keys of the folder, and must not lose them with the store
	current atomic.Pointer[process] // the supervisor's latest process

	processes sync.Map // the set of *process that run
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
func (m *machine) url(port int) string     { return "http://" + m.address(port) }

// logf writes a line to the standard error of the machine's processes.
func (m *machine) logf(format string, args ...any) {
	fmt.Fprintf(m.w.output(m.name), format+"\n", args...)
}

// endpoints returns the addresses at which the machine's clients reach the cluster.
func (m *machine) endpoints() []string {
	switch w := m.w; {
	case m.name == programNames[2] && !w.has(withFleet):
		return []string{w.machines[proxyName].url(clientPort)}
	case (m.name == programNames[1] || m.name == agentNames[1]) && w.hasBalancer():
		return []string{w.machines[balancerName].url(clientPort)}
	}
	return m.w.memberURLs(clientPort)
}

// A process is one run of a program on a machine.
type process struct {
	// Immutable.
	*machine
	sockets *memnet.Process
	ctx     context.Context // selects the simulated network; ends with the signal that stops the process
	signal  context.CancelCauseFunc
	exited  chan struct{}

	ready   atomic.Bool // of a member
	service service     // of a program or agent
	program atomic.Pointer[program]
}

func (m *machine) start() *process {
	p := &process{machine: m, sockets: m.Start(), exited: make(chan struct{})}
	p.service.p = p
	ctx := socket.WithListen(resolve.WithNetwork(m.w.ctx, p.sockets.Dial), p.sockets.Listen)
	p.ctx, p.signal = context.WithCancelCause(ctx)
	return p
}

// run runs the main function of a process.
func (p *process) run(main func(*process) error) error {
	p.processes.Store(p, true)
	defer close(p.exited)
	defer p.processes.Delete(p)
	defer p.kill()
	return main(p)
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
func (p *process) connect(user string) *client.Client {
	cfg := client.Config{Endpoints: p.endpoints(), Context: context.WithoutCancel(p.ctx)}
	if p.w.has(withPasswords) {
		cfg.Username, cfg.Password = user, p.w.passwordOf(user)
	}
	c, err := client.New(cfg)
	must(err)
	return c
}
