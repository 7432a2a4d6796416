//go:build unix

package child

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
)

// Guard starts commands. The zero value is ready for use. The caller must call Close.
//
// All its commands are children of one guard process, which is a second process of this executable. This program
// cannot be the parent itself, because it may be killed or suspended (CH2, CH3).
type Guard struct {
	mu      sync.Mutex    // held throughout a start, so that the streams of only one command are in transit
	current *guardProcess // nil if none runs
}

// NewGuard returns a Guard whose guard process has been started in advance.
func NewGuard() (*Guard, error) {
	first, err := startGuardProcess()
	if err != nil {
		return nil, err
	}
	return &Guard{current: first}, nil
}

// Close ends the guard process. Each Process must have been closed.
func (g *Guard) Close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.retire()
}

// retire ends the current guard process. The caller holds mu.
func (g *Guard) retire() {
	if g.current != nil {
		_ = g.current.conn.CloseWrite()
		<-g.current.exited
		g.current = nil
	}
}

// dispatch has the guard process start the command of p, and returns the response, or the zero event if that process
// has died. Unless dispatch fails, the caller must call leave.
func (g *Guard) dispatch(p *Process, r *startRequest) (started event, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.current != nil {
		if p.events, err = g.current.start(p.id, r); err != nil {
			g.retire() // it was killed
		}
	}
	if g.current == nil {
		if g.current, err = startGuardProcess(); err != nil {
			return event{}, err
		}
		if p.events, err = g.current.start(p.id, r); err != nil {
			return event{}, fmt.Errorf("start the guard process: %w", err)
		}
	}
	p.guard = g.current
	p.guard.users++
	return <-p.events, nil
}

// leave ends one use of a guard process. An unused one is replaced if commands have left processes behind, so that all
// descendants of the next belong to its command.
func (g *Guard) leave(p *guardProcess) {
	g.mu.Lock()
	defer g.mu.Unlock()
	p.users--
	if p == g.current && p.users == 0 && !p.idle.Load() {
		g.retire()
	}
}

// guardProcess is a guard process as this program sees it. guardState is the other side.
type guardProcess struct {
	*link
	cmd    *exec.Cmd
	exited chan struct{}
	idle   atomic.Bool // it had no descendants when it last forgot a tree
	users  int         // protected by Guard.mu

	trees struct {
		sync.Mutex
		events map[treeID]chan<- event // nil once the process has exited
	}
}

// start sends a start, and returns the events of the tree. The channel is closed if the process dies.
func (p *guardProcess) start(id treeID, r *startRequest) (<-chan event, error) {
	events := make(chan event, 8) // so that a slow receiver does not delay other trees
	p.trees.Lock()
	alive := p.trees.events != nil
	if alive {
		p.trees.events[id] = events
	}
	p.trees.Unlock()
	if !alive {
		return nil, os.ErrProcessDone
	}
	return events, p.send(request{Tree: id, Start: r}, r.streams...)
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
	p := &guardProcess{link: l, cmd: cmd, exited: make(chan struct{})}
	p.trees.events = map[treeID]chan<- event{}
	go p.receive()
	return p, nil
}

// receive distributes events until the process exits.
func (p *guardProcess) receive() {
	defer close(p.exited)
	for e := (event{}); p.decoder.Decode(&e) == nil; e = (event{}) {
		if e.Received != 0 {
			raise(e.Received)
			continue
		}
		p.trees.Lock()
		events := p.trees.events[e.Tree]
		if e.isLast() {
			delete(p.trees.events, e.Tree)
			p.idle.Store(e.Idle)
		}
		p.trees.Unlock()
		events <- e
	}
	_ = p.conn.Close()
	_ = p.cmd.Wait() // fails if reapAsInit was faster

	p.trees.Lock()
	defer p.trees.Unlock()
	for _, events := range p.trees.events {
		close(events)
	}
	p.trees.events = nil
}

// raise sends this program a signal that a guard process has received, so that "kill $PPID" works in a command.
func raise(s syscall.Signal) {
	if !lastReceived.recent(s) {
		lastRelayed.record(s)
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
