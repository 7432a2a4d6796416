//go:build unix

package child

import (
	"cmp"
	"errors"
	"os"
	"sync"
	"syscall"
	"time"
)

var forwarded = []os.Signal{
	syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM,
	syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH, syscall.SIGTSTP,
}

// system is the connection to the guard process of a command.
type system struct {
	owner     *Guard
	guard     *guardProcess
	id        treeID
	events    <-chan event
	following sync.WaitGroup

	settled chan struct{} // see terminate
	ended   chan struct{} // closed when the tree has ended

	stuck   chan struct{} // closed when the tree cannot be stopped
	stopErr error         // set before stuck is closed
}

// Start starts a command. The caller must call Close on the result.
func (g *Guard) Start(c Command) (*Process, error) {
	cmd := c.build()
	if cmd.Err != nil {
		return nil, cmd.Err
	}
	s, err := openStreams(c)
	if err != nil {
		return nil, err
	}
	r := &startRequest{
		Path: cmd.Path, Args: cmd.Args, Env: cmd.Env, KeepDaemons: c.KeepDaemons, Attached: c.Attached, streams: s.files,
	}
	if c.Attached {
		r.Group = syscall.Getpgrp()
	}
	p := &Process{done: make(chan struct{})}
	p.system = system{
		owner: g, id: newTreeID(), settled: make(chan struct{}), ended: make(chan struct{}), stuck: make(chan struct{}),
	}
	started, err := g.dispatch(p, r)
	if err != nil {
		s.close()
		return nil, err
	}
	if started.PID == 0 {
		s.close()
		g.leave(p.guard)
		switch {
		case started.Failure == "":
			p.killWithoutGuard(0)
			return nil, errors.New("the guard process has exited while it was starting the command")
		case started.Errno != 0:
			return nil, &os.PathError{Op: "fork/exec", Path: cmd.Path, Err: started.Errno}
		}
		return nil, errors.New(started.Failure)
	}
	s.start()
	p.following.Go(func() { p.follow(jobControl{group: started.PID}, s) })
	return p, nil
}

var errGuardKilled = errors.New("the command was killed, because its guard process had died")

// follow handles the events of a tree, until the guard process has forgotten it or has died.
func (p *Process) follow(terminal jobControl, s *streams) {
	settle := sync.OnceFunc(func() { close(p.settled) })
	defer settle()
	exited := false
	finish := func(result error) {
		terminal.reclaim()
		s.finish()
		exited, p.err = true, result
		close(p.done)
	}
	for e := range p.events {
		if e.Suspended != 0 && terminal.stopped(e.Suspended) {
			p.Signal(syscall.SIGCONT)
		}
		if e.Remaining != nil {
			p.giveUp(e.Remaining...)
		}
		if e.Settled || e.Remaining != nil {
			settle()
		}
		if e.Ended { // before done, so that Close need not release the tree
			close(p.ended)
		}
		if e.Exited {
			finish(resultOf(e.Status))
		}
		if e.isLast() {
			if !exited {
				finish(p.stopErr)
			}
			return
		}
	}
	p.killWithoutGuard(terminal.group)
	if !exited {
		finish(cmp.Or(p.stopErr, errGuardKilled))
	}
}

// killWithoutGuard kills the tree after its guard process has died, since nothing would enforce CH2 and CH3 any more.
func (p *Process) killWithoutGuard(group int) {
	// One search misses a process whose parent starts it and exits meanwhile, so two in a row must find nothing.
	for began, empty := time.Now(), 0; empty < 2; time.Sleep(pollInterval) {
		survivors := killAbandoned(p.id, group)
		if len(survivors) == 0 {
			empty++
			continue
		}
		empty = 0
		if remaining := hopeless(survivors, time.Since(began)); remaining != nil {
			p.giveUp(remaining...)
			return
		}
	}
	close(p.ended)
}

func (p *Process) send(r request) {
	r.Tree = p.id
	_ = p.guard.send(r)
}

func (p *Process) giveUp(remaining ...string) {
	if p.stopErr == nil {
		p.stopErr = &StopError{remaining}
		close(p.stuck)
	}
}

func resultOf(status syscall.WaitStatus) error {
	switch {
	case status.Signaled():
		return &ExitError{Code: 255, Signal: status.Signal()}
	case status.ExitStatus() != 0:
		return &ExitError{Code: status.ExitStatus()}
	}
	return nil
}

// Signal sends a signal to the process group of the command. As with a terminal, other groups do not receive it:
// their parents decide how to pass it on.
func (p *Process) Signal(s os.Signal) { p.send(request{Signal: s.(syscall.Signal)}) }

// terminate sends SIGTERM to what the command has left behind. The result is closed when only daemons and processes
// that cannot be signaled remain. Until then, Signal reaches the others.
func (p *Process) terminate() <-chan struct{} {
	p.send(request{Terminate: true})
	return p.settled
}

// KillAt kills the tree at a time, unless KillAt or Close is called again before.
func (p *Process) KillAt(t time.Time) { p.send(request{KillAt: monotonic() + time.Until(t)}) }

// Stop sends SIGTERM to the tree, and SIGKILL to what remains of it after grace. It returns nil when the tree has
// ended, and otherwise a *StopError. It may be called after the command has exited, to stop what that left behind.
func (p *Process) Stop(grace time.Duration) error {
	p.send(request{StopBy: monotonic() + min(max(grace, 0), never/2)})
	select {
	case <-p.ended:
	case <-p.stuck:
	}
	if !p.hasEnded() {
		return p.stopErr
	}
	<-p.done
	return nil
}

func (p *Process) hasEnded() bool {
	select {
	case <-p.ended:
		return true
	default:
		return false
	}
}

// Close ends the supervision after Done or Stop. Processes that remain in the tree keep running.
func (p *Process) Close() {
	if !p.hasEnded() {
		p.send(request{Release: true})
	}
	p.following.Wait()
	p.owner.leave(p.guard)
}
