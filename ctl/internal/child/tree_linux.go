package child

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

// executable returns a path that still leads to this version of the program after an upgrade has replaced its file.
func executable() (string, error) {
	const self = "/proc/self/exe"
	if _, err := os.Stat(self); err != nil {
		return exec.LookPath(os.Args[0])
	}
	return self, nil
}

// becomeGuard makes this process the parent of all orphans among its descendants, so that none can leave the tree.
func becomeGuard() {
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)   // available since Linux 3.4
	_ = os.WriteFile("/proc/self/comm", []byte(guardName), 0) // only for ps, which would show "exe"
}

// dieWithParent has the kernel kill the command itself if its guard process is killed.
func dieWithParent(a *syscall.SysProcAttr) { a.Pdeathsig = syscall.SIGKILL }

// needsPolling reports whether the tree can end without a SIGCHLD for the guard process.
func (t *tree) needsPolling() bool { return t.keepDaemons }

// ended reports whether the tree is empty, after the command has been reaped.
func (t *tree) ended(childless, stopping bool) bool {
	if childless || !t.keepDaemons || !stopping {
		return childless
	}
	members, _ := t.members()
	return len(members) == 0
}

// members returns the processes of the tree. foreign is set if /proc has the PIDs of another namespace.
func (t *tree) members() (members []process, foreign bool) {
	self, err := readProcess("self")
	if err != nil {
		return nil, false
	}
	daemon := func(p process) bool { return t.keepDaemons && p.session != self.session }
	return slices.DeleteFunc(descendants(self), daemon), self.pid != os.Getpid()
}

// signal sends a signal once to each process of the tree, and returns those that have not exited.
func (t *tree) signal(s syscall.Signal) (survivors []survivor) {
	members, foreign := t.members()
	// A signal to a group also reaches processes that are being started.
	wholeGroup := !t.reaped && !foreign
	if wholeGroup {
		_ = syscall.Kill(-t.pid, s)
	}
	for _, p := range members {
		own := s
		if wholeGroup && p.group == t.pid {
			own = 0 // only checks the permission
		}
		if err := p.signal(own, foreign); err != syscall.ESRCH && !p.zombie {
			survivors = append(survivors, survivor{fmt.Sprintf("PID %d (%q)", p.pid, p.name), err})
		}
	}
	return survivors
}
