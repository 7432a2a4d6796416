//go:build unix

package child

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"
)

// guardName is the program name, os.Args[0], with which the executable acts as a guard process.
const guardName = "kvorum-guard"

// The check is in init so that it works in every program that links this package. init also runs on the main thread,
// whose end is what causes the parent-death signal of Linux.
func init() {
	if len(os.Args) != 1 || os.Args[0] != guardName {
		return
	}
	l, err := newLink(os.Stdin)
	if err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", guardName, err)
		os.Exit(1)
	}
	becomeGuard()
	(&guardState{link: l, trees: map[treeID]*tree{}}).run()
	syscall.Exit(0) // os.Exit would take a second under the race detector
}

// guardState is the state of a guard process. One goroutine both reaps and signals, so the PID of a command, which
// is also the ID of its group, cannot be reused between a check and a signal.
type guardState struct {
	link     *link
	trees    map[treeID]*tree
	orphaned bool // the program has died, or has closed its Guard
}

func (s *guardState) run() {
	// Signals are caught and not ignored, because commands would inherit that.
	received, changed := subscribe(), make(chan os.Signal, 1)
	signal.Notify(changed, syscall.SIGCHLD)
	requests := make(chan request, 1024)
	go s.receive(requests)
	for !s.orphaned || len(s.trees) > 0 {
		select {
		case r, alive := <-requests:
			if !alive {
				requests = nil
				s.orphan()
				break
			}
			s.handle(r)
			for range len(requests) { // trees that stop together share one census
				s.handle(<-requests)
			}
		case sig := <-received:
			s.report(event{Received: sig.(syscall.Signal)})
		case <-changed:
		case <-s.timer():
		}
		s.update()
	}
}

func (s *guardState) orphan() {
	s.orphaned = true
	for _, t := range s.trees {
		t.stopBy, t.released = 0, t.released || t.attached
	}
}

// receive closes requests when the program has died: the kernel then closes its socket.
func (s *guardState) receive(requests chan<- request) {
	defer close(requests)
	for {
		var r request
		if s.link.decoder.Decode(&r) != nil {
			return
		}
		if r.Start != nil {
			r.Start.streams, s.link.files = s.link.files, nil
		}
		requests <- r
	}
}

func (s *guardState) report(e event) { _ = s.link.send(e) }

func (s *guardState) handle(r request) {
	switch t := s.trees[r.Tree]; {
	case r.Start != nil:
		e := s.start(r.Tree, r.Start)
		e.Tree = r.Tree
		s.report(e)
	case t == nil: // the tree has ended meanwhile
	case r.Signal != 0 && !t.reaped:
		_ = syscall.Kill(-t.pid, r.Signal)
		t.groupTerminated = t.groupTerminated || r.Signal == syscall.SIGTERM
	case r.Signal != 0 && t.settling:
		t.pending = append(t.pending, r.Signal)
	case r.KillAt != 0:
		t.killAt = r.KillAt
	case r.Terminate:
		t.settling = true
	case r.StopBy != 0:
		t.stopBy = min(t.stopBy, r.StopBy)
	case r.Release:
		t.released = true
	}
}

func (s *guardState) start(id treeID, r *startRequest) event {
	defer closeAll(r.streams)
	if len(r.streams) != 3 {
		return event{Failure: "the guard process has not received the standard streams of the command"}
	}
	cmd := &exec.Cmd{
		Path: r.Path, Args: r.Args, Env: r.Env, Stdin: r.streams[0], Stdout: r.streams[1], Stderr: r.streams[2],
		SysProcAttr: &syscall.SysProcAttr{Setpgid: true, Pgid: r.Group},
	}
	if !r.Attached {
		dieWithParent(cmd.SysProcAttr)
	}
	childless := s.reap()
	mark(id)
	if err := cmd.Start(); err != nil {
		errno, _ := errors.AsType[syscall.Errno](err)
		return event{Failure: err.Error(), Errno: errno}
	}
	for _, other := range s.trees {
		other.alone = false
	}
	t := &tree{
		id: id, pid: cmd.Process.Pid, attached: r.Attached, keepDaemons: r.KeepDaemons, alone: childless,
		killAt: never, stopBy: never, killed: never,
	}
	s.trees[id] = t
	_ = cmd.Process.Release() // reap waits for it
	return event{PID: t.pid}
}

// timer fires when update has something to do even if no child changes.
func (s *guardState) timer() <-chan time.Time {
	now, next := monotonic(), never
	for _, t := range s.trees {
		next = min(next, t.nextUpdate(now))
	}
	return time.After(next - now)
}

// update reaps, sends the signals that are due, and reports what has changed.
func (s *guardState) update() {
	childless, now := s.reap(), monotonic()
	c := newCensus(s.trees, childless)
	for id, t := range s.trees {
		e := t.update(c, now)
		e.Tree, e.Idle = id, childless
		if e.Remaining != nil && s.orphaned {
			fmt.Fprintf(os.Stderr, "%s: %v\n", guardName, &StopError{e.Remaining})
			e.Released = true
		}
		newlyStuck := e.Remaining != nil && !t.stuck
		if newlyStuck {
			t.stuck = true
		}
		if e.isLast() {
			delete(s.trees, id)
		}
		if e.isLast() || e.Exited || e.Settled || newlyStuck {
			s.report(e)
		}
	}
}

// reap collects all children that have exited, and reports whether none remains.
func (s *guardState) reap() (childless bool) {
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG|syscall.WUNTRACED, nil)
		if pid <= 0 && err != syscall.EINTR {
			return err == syscall.ECHILD
		}
		for _, t := range s.trees {
			switch {
			case pid != t.pid || t.reaped:
			case !status.Stopped():
				t.reaped, t.status = true, status
			case !t.attached: // otherwise the shell controls the command together with the program
				s.report(event{Tree: t.id, Suspended: status.StopSignal()})
			}
		}
	}
}
