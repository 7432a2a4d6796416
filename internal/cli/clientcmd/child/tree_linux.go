package child

import (
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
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

// mark labels the commands that this process starts from now on, so that their orphans can be told apart.
//
// The label is the soft value of RLIMIT_LOCKS, which Linux has not enforced since 2.4.25. Unlike a process group or an
// environment variable, it survives setsid, "env -i" and a rewritten process title, and unlike a cgroup it needs no
// privileges. If it cannot be set, or a process resets it, the other rules of owner apply.
func mark(id treeID) {
	_ = unix.Setrlimit(unix.RLIMIT_LOCKS, &unix.Rlimit{Cur: uint64(id), Max: unix.RLIM_INFINITY})
}

// census assigns the descendants of a guard process to its trees. It reads /proc at most once, on demand.
//
// A tree that is not empty contains a child of the guard process, and that stays in /proc until it is reaped. So a census
// may miss new processes, but never a whole tree.
type census struct {
	childless bool
	read      func() // sets the following fields

	members map[*tree][]process
	self    process
}

func newCensus(trees map[treeID]*tree, childless bool) *census {
	c := &census{childless: childless}
	c.read = sync.OnceFunc(func() {
		var err error
		if c.self, err = readSelf(); err != nil {
			return
		}
		c.members = map[*tree][]process{}
		owners := map[int]*tree{}
		for _, p := range descendants(allProcesses(), c.self) {
			t := owners[p.parent]
			if p.parent == c.self.pid {
				t = c.owner(p, trees)
			}
			owners[p.pid] = t
			keptDaemon := t != nil && t.keepDaemons && c.isDaemon(p)
			if t != nil && !keptDaemon {
				c.members[t] = append(c.members[t], p)
			}
		}
	})
	return c
}

// foreign reports whether /proc has the PIDs of another namespace.
func (c *census) foreign() bool { return c.self.pid != 0 && c.self.pid != os.Getpid() }

func (c *census) isDaemon(p process) bool { return p.session != c.self.session }

func (c *census) inGroup(p process, t *tree) bool { return !c.foreign() && p.group == t.pid }

// owner returns the tree of a child of the guard process, or nil if a released tree has left it behind.
func (c *census) owner(p process, trees map[treeID]*tree) *tree {
	if t := trees[p.mark()]; t != nil {
		return t
	}
	for _, t := range trees {
		if t.alone || c.inGroup(p, t) {
			return t
		}
	}
	return nil
}

// ended reports whether a tree is empty, after its command has been reaped. Reading /proc costs more than most
// commands do, so it happens only for trees that are being stopped.
func (c *census) ended(t *tree, stopping bool) bool {
	ownsAllChildren := t.alone && !t.keepDaemons
	if c.childless || ownsAllChildren || !stopping {
		return c.childless
	}
	c.read()
	return len(c.members[t]) == 0
}

// signal sends a signal once to each process in a part of a tree, and returns those that have not exited.
func (c *census) signal(t *tree, to part, s syscall.Signal) (survivors []survivor) {
	c.read()
	// A signal to a group also reaches processes that are being started.
	wholeGroup := !t.reaped && !c.foreign()
	if wholeGroup {
		_ = syscall.Kill(-t.pid, s)
	}
	for _, p := range c.members[t] {
		own := s
		switch {
		case to == outsideGroup && c.inGroup(p, t), to == exceptDaemons && c.isDaemon(p):
			continue
		case wholeGroup && c.inGroup(p, t):
			own = 0 // only checks the permission
		}
		survivors = appendSurvivor(survivors, p, p.signal(own, c.foreign()))
	}
	return survivors
}

func appendSurvivor(survivors []survivor, p process, signalErr error) []survivor {
	if signalErr == syscall.ESRCH || p.zombie {
		return survivors
	}
	return append(survivors, survivor{fmt.Sprintf("PID %d (%q)", p.pid, p.name), signalErr})
}

// killAbandoned sends SIGKILL to a tree whose guard process has died, and returns the processes that have not exited.
// They are no longer descendants of this program, so it finds them by their mark or their group, which is 0 if unknown.
func killAbandoned(id treeID, group int) (survivors []survivor) {
	self, _ := readSelf()
	all, foreign := allProcesses(), self.pid != os.Getpid()
	found := map[int]process{}
	for _, p := range all {
		_, known := found[p.pid]
		inGroup := group != 0 && !foreign && p.group == group && p.session == self.session
		if known || p.started < self.started {
			continue
		}
		if inGroup || p.mark() == id {
			for _, member := range append(descendants(all, p), p) {
				found[member.pid] = member
			}
		}
	}
	if group != 0 && len(all) == 0 { // /proc is not mounted
		_ = syscall.Kill(-group, syscall.SIGKILL)
	}
	for _, p := range found {
		survivors = appendSurvivor(survivors, p, p.signal(syscall.SIGKILL, foreign))
	}
	return survivors
}

// mark returns the label that a process has inherited, or 0.
func (p process) mark() (id treeID) {
	limits, _ := os.ReadFile("/proc/" + strconv.Itoa(p.pid) + "/limits")
	_, values, _ := strings.Cut(string(limits), "Max file locks")
	_, _ = fmt.Sscan(values, &id) // fails for "unlimited"
	return id
}
