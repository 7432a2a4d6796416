//go:build unix

package child

import (
	"errors"
	"fmt"
	"math"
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
	(&guardState{link: l}).run()
	syscall.Exit(0) // os.Exit would take a second under the race detector
}

// never is a time of the monotonic clock.
const never time.Duration = math.MaxInt64

// guardState is the state of a guard process. One goroutine both reaps and signals, so the PID of the command, which
// is also the ID of its group, cannot be reused between a check and a signal.
type guardState struct {
	link     *link
	tree     *tree // nil while the process is idle
	orphaned bool  // the program has died

	killAt, stopBy time.Duration // the earlier one applies
	killed         time.Duration // when the first SIGKILL was sent, or never
	stuck          bool          // survivors of SIGKILL were reported
}

// tree is a command and the processes that it has started. Its other methods depend on the system.
type tree struct {
	pid         int // of the command
	reaped      bool
	attached    bool
	keepDaemons bool
}

// survivor is a process that exists after it was sent a signal.
type survivor struct {
	name string
	err  error // of sending the signal
}

func (s *guardState) run() {
	// Signals are caught and not ignored, because commands would inherit that.
	received, changed := subscribe(), make(chan os.Signal, 1)
	signal.Notify(changed, syscall.SIGCHLD)
	requests := make(chan request)
	go s.receive(requests)
	for !s.orphaned || s.tree != nil && !s.tree.attached {
		select {
		case r, alive := <-requests:
			switch {
			case !alive:
				requests, s.orphaned, s.stopBy = nil, true, 0
			case r.Release:
				return
			default:
				s.handle(r)
			}
		case sig := <-received:
			s.report(event{Received: sig.(syscall.Signal)})
		case <-changed:
		case <-s.timer():
		}
		if s.tree != nil {
			s.update()
		}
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
	switch {
	case r.Start != nil:
		s.report(s.start(r.Start))
	case s.tree == nil: // the tree has ended meanwhile
	case r.Signal != 0 && !s.tree.reaped:
		_ = syscall.Kill(-s.tree.pid, r.Signal)
	case r.KillAt != 0:
		s.killAt = r.KillAt
	case r.StopBy != 0:
		if s.stopBy == never && r.StopBy > monotonic() {
			s.tree.signal(syscall.SIGTERM)
			s.tree.signal(syscall.SIGCONT) // a suspended process would not handle it
		}
		s.stopBy = min(s.stopBy, r.StopBy)
	}
}

func (s *guardState) start(r *startRequest) event {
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
	if err := cmd.Start(); err != nil {
		errno, _ := errors.AsType[syscall.Errno](err)
		return event{Failure: err.Error(), Errno: errno}
	}
	s.tree = &tree{pid: cmd.Process.Pid, attached: r.Attached, keepDaemons: r.KeepDaemons}
	s.killAt, s.stopBy, s.killed, s.stuck = never, never, never, false
	_ = cmd.Process.Release() // reap waits for it
	return event{PID: s.tree.pid}
}

// timer fires when update has something to do even if no child changes.
func (s *guardState) timer() <-chan time.Time {
	switch {
	case s.tree == nil:
		return nil
	case s.stuck:
		return time.After(time.Second)
	case s.killed != never, s.stopBy != never && s.tree.needsPolling():
		return time.After(pollInterval)
	}
	return time.After(min(s.killAt, s.stopBy) - monotonic())
}

// update reaps, kills the tree if that is due, and reports what has changed.
func (s *guardState) update() {
	e, childless := s.reap()
	now := monotonic()
	due := s.killed != never || now >= min(s.killAt, s.stopBy)
	if s.tree.reaped && s.tree.ended(childless, due || s.stopBy != never) {
		e.Ended, e.Idle = true, childless
	} else if due && !s.tree.attached {
		// SIGKILL is repeated, because processes may have been started since the tree was last read.
		s.killed = min(s.killed, now)
		remaining := hopeless(s.tree.signal(syscall.SIGKILL), now-s.killed)
		if remaining != nil && s.orphaned {
			fmt.Fprintf(os.Stderr, "%s: %v\n", guardName, &StopError{remaining})
			e.Ended = true
		} else if remaining != nil && !s.stuck {
			e.Remaining, s.stuck = remaining, true
		}
	}
	if e.Ended {
		s.tree = nil
	}
	if e.Exited || e.Ended || e.Remaining != nil {
		s.report(e)
	}
}

// reap collects all children that have exited. The event says whether the command was one of them.
func (s *guardState) reap() (e event, childless bool) {
	for {
		var status syscall.WaitStatus
		switch pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG|syscall.WUNTRACED, nil); {
		case err == syscall.EINTR:
		case pid <= 0:
			return e, err == syscall.ECHILD
		case pid != s.tree.pid || s.tree.reaped:
		case !status.Stopped():
			s.tree.reaped, e.Exited, e.Status = true, true, status
		case !s.tree.attached: // otherwise the shell controls the command together with the program
			s.report(event{Suspended: status.StopSignal()})
		}
	}
}

// hopeless describes the survivors of SIGKILL once it is pointless to wait for them. Until then it returns nil.
func hopeless(survivors []survivor, waited time.Duration) (remaining []string) {
	late := waited >= killTimeout
	for _, p := range survivors {
		switch {
		case p.err != nil:
			remaining = append(remaining, fmt.Sprintf("%s: %v", p.name, p.err))
		case late:
			remaining = append(remaining, fmt.Sprintf("%s: still exists %v after SIGKILL", p.name, killTimeout))
		default:
			return nil
		}
	}
	if late && remaining == nil {
		return []string{"processes of the command that this user cannot see"}
	}
	return remaining
}
