//go:build unix

package child

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"sync"
	"syscall"
	"time"
)

// Guard starts commands. The zero value is ready for use. The caller must call Close.
//
// Each running command is the child of a guard process, which is a second process of this executable. This program
// cannot be the parent itself: it may be killed or suspended (P2, P3), and it could not tell which of several commands
// an orphan belongs to. The descendants of a guard process are exactly one tree. Starting a guard process costs more
// than most commands do, so one whose tree has ended serves the next command.
type Guard struct {
	mu   sync.Mutex
	idle []*guardProcess
}

// NewGuard returns a Guard whose first guard process has been started in advance.
func NewGuard() (*Guard, error) {
	first, err := startGuardProcess()
	if err != nil {
		return nil, err
	}
	return &Guard{idle: []*guardProcess{first}}, nil
}

// Close ends the guard processes. Each Process must have been closed.
func (g *Guard) Close() {
	for p := g.takeIdle(); p != nil; p = g.takeIdle() {
		p.release()
	}
}

func (g *Guard) takeIdle() *guardProcess {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.idle) == 0 {
		return nil
	}
	last := g.idle[len(g.idle)-1]
	g.idle = g.idle[:len(g.idle)-1]
	return last
}

func (g *Guard) putIdle(p *guardProcess) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.idle = append(g.idle, p)
}

// dispatch sends a start to a guard process, and returns that.
func (g *Guard) dispatch(r *startRequest) (*guardProcess, error) {
	for p := g.takeIdle(); p != nil; p = g.takeIdle() {
		if p.send(request{Start: r}, r.streams...) == nil {
			return p, nil
		}
		p.release() // it was killed while it was idle
	}
	p, err := startGuardProcess()
	if err != nil {
		return nil, err
	}
	if err := p.send(request{Start: r}, r.streams...); err != nil {
		p.release()
		return nil, fmt.Errorf("start the guard process: %w", err)
	}
	return p, nil
}

// guardProcess is a guard process as this program sees it. guardState is the other side.
type guardProcess struct {
	*link
	cmd    *exec.Cmd
	events chan event // closed when the process has exited
}

func startGuardProcess() (_ *guardProcess, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("start the guard process: %w", err)
		}
	}()
	self, err := executable()
	if err != nil {
		return nil, err
	}
	ours, theirs, err := socketPair()
	if err != nil {
		return nil, err
	}
	defer theirs.Close()
	l, err := newLink(ours)
	if err != nil {
		return nil, err
	}
	// The socket is standard input, so that commands inherit all further descriptors of this program. In its own
	// group, the process survives signals to the group of this program, but its commands can still use the terminal.
	cmd := &exec.Cmd{
		Path: self, Args: []string{guardName}, Stdin: theirs, Stderr: os.Stderr,
		SysProcAttr: &syscall.SysProcAttr{Setpgid: true},
	}
	if err := cmd.Start(); err != nil {
		return nil, errors.Join(err, l.conn.Close())
	}
	if os.Getpid() == 1 {
		reapAsInit()
	}
	p := &guardProcess{link: l, cmd: cmd, events: make(chan event)}
	go p.receive()
	return p, nil
}

func (p *guardProcess) receive() {
	defer close(p.events)
	for {
		var e event
		switch err := p.decoder.Decode(&e); {
		case err != nil:
			return
		case e.Received != 0:
			raise(e.Received)
		default:
			p.events <- e
		}
	}
}

// release ends the process, but not its descendants.
func (p *guardProcess) release() {
	_ = p.send(request{Release: true})
	_ = p.conn.CloseWrite()
	for range p.events {
	}
	_ = p.cmd.Wait() // fails if reapAsInit was faster
	_ = p.conn.Close()
}

// raise sends this program a signal that a guard process has received, so that "kill $PPID" works in a command.
// pkill and service managers signal both processes, which must not count as two signals.
func raise(s syscall.Signal) {
	const sameSignal = 500 * time.Millisecond
	if last, ok := lastReceived.Load(s); !ok || time.Since(last.(time.Time)) > sameSignal {
		_ = syscall.Kill(os.Getpid(), s)
	}
}

// reapAsInit reaps all children until this program exits. As the first process of a container, it inherits the
// processes that commands have left behind on purpose.
var reapAsInit = sync.OnceFunc(func() {
	changed := make(chan os.Signal, 1)
	signal.Notify(changed, syscall.SIGCHLD)
	go func() {
		for {
			if pid, err := syscall.Wait4(-1, nil, syscall.WNOHANG, nil); pid <= 0 && err != syscall.EINTR {
				<-changed
			}
		}
	}()
})
