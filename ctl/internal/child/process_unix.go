//go:build unix

package child

import (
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
	following sync.WaitGroup

	ended chan struct{} // closed when the tree has ended
	idle  bool          // set before ended is closed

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
	guard, err := g.dispatch(r)
	if err != nil {
		s.close()
		return nil, err
	}
	started, alive := <-guard.events
	if started.PID == 0 {
		s.close()
		guard.release()
		switch {
		case !alive:
			return nil, errors.New("the guard process has exited while it was starting the command")
		case started.Errno != 0:
			return nil, &os.PathError{Op: "fork/exec", Path: cmd.Path, Err: started.Errno}
		}
		return nil, errors.New(started.Failure)
	}
	s.start()
	p := &Process{done: make(chan struct{})}
	p.system = system{owner: g, guard: guard, ended: make(chan struct{}), stuck: make(chan struct{})}
	p.following.Go(func() { p.follow(jobControl{group: started.PID}, s) })
	return p, nil
}

// follow handles the events of a tree, until that has ended or the guard process has exited.
func (p *Process) follow(terminal jobControl, s *streams) {
	exited := false
	finish := func(result error) {
		terminal.reclaim()
		s.finish()
		exited, p.err = true, result
		close(p.done)
	}
	for e := range p.guard.events {
		if e.Suspended != 0 && terminal.stopped(e.Suspended) {
			p.Signal(syscall.SIGCONT)
		}
		if e.Remaining != nil {
			p.giveUp(e.Remaining...)
		}
		if e.Ended { // before done, so that Close finds the guard process idle
			p.idle = e.Idle
			close(p.ended)
		}
		if e.Exited {
			finish(resultOf(e.Status))
		}
		if e.Ended {
			return
		}
	}
	p.giveUp("the processes of the command, because its guard process was killed")
	if !exited {
		finish(p.stopErr)
	}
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
func (p *Process) Signal(s os.Signal) { _ = p.guard.send(request{Signal: s.(syscall.Signal)}) }

// KillAt kills the tree at a time, unless KillAt or Close is called again before.
func (p *Process) KillAt(t time.Time) { _ = p.guard.send(request{KillAt: monotonic() + time.Until(t)}) }

// Stop sends SIGTERM to the tree, and SIGKILL to what remains of it after grace. It returns nil when the tree has
// ended, and otherwise a *StopError. It may be called after the command has exited, to stop what that left behind.
func (p *Process) Stop(grace time.Duration) error {
	_ = p.guard.send(request{StopBy: monotonic() + min(max(grace, 0), never/2)})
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
	if p.hasEnded() && p.idle {
		p.owner.putIdle(p.guard)
	} else {
		p.guard.release()
	}
	p.following.Wait()
}
