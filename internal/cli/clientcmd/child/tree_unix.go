//go:build unix

package child

import (
	"fmt"
	"math"
	"syscall"
	"time"
)

// never is a monotonic time that is never reached.
const never time.Duration = math.MaxInt64

// tree is a guard process's record of a command and the processes that it has started. A census finds those processes.
type tree struct {
	id          treeID
	pid         int // the command's PID
	attached    bool
	keepDaemons bool
	alone       bool // no descendant of the guard process stems from another command

	// Set by requests.
	killAt, stopBy time.Duration    // the earlier one applies
	settling       bool             // the program waits for event.Settled
	pending        []syscall.Signal // to be passed on while the tree is settling
	released       bool

	reaped, exitReported bool
	status               syscall.WaitStatus // valid once the command is reaped
	groupTerminated      bool               // SIGTERM was passed on to the command's group
	terminated           bool               // SIGTERM was sent to the tree
	killed               time.Duration      // when the first SIGKILL was sent, or never
	stuck                bool               // survivors of SIGKILL were reported
}

// part selects processes of a tree.
type part int

const (
	wholeTree part = iota
	outsideGroup
	exceptDaemons
)

// survivor is a process that exists after it was sent a signal.
type survivor struct {
	name string
	err  error // why the signal could not be sent
}

// nextUpdate returns when update has something to do even if no child of the guard process changes.
func (t *tree) nextUpdate(now time.Duration) time.Duration {
	deadline := min(t.killAt, t.stopBy)
	switch {
	case t.stuck:
		return now + time.Second
	case t.killed != never, t.terminated && t.needsPolling():
		return now + pollInterval
	case t.settling: // a process may become a daemon
		return min(deadline, now+time.Second)
	}
	return deadline
}

// update sends the signals that are due, and returns what has changed.
func (t *tree) update(c *census, now time.Duration) (e event) {
	if t.reaped && !t.exitReported {
		e.Exited, e.Status, t.exitReported = true, t.status, true
	}
	due := t.killed != never || now >= min(t.killAt, t.stopBy)
	stopping := due || t.settling || t.stopBy != never
	switch {
	case t.released:
		e.Released = true
	case t.reaped && c.ended(t, stopping):
		e.Ended = true
	case due && !t.attached:
		// SIGKILL is repeated, because processes may have been started since the census.
		t.killed = min(t.killed, now)
		e.Remaining = hopeless(c.signal(t, wholeTree, syscall.SIGKILL), now-t.killed)
	case stopping:
		t.terminate(c)
		e.Settled = t.settling && t.settle(c)
	}
	return e
}

// terminate sends SIGTERM to the tree once.
func (t *tree) terminate(c *census) {
	if t.terminated {
		return
	}
	t.terminated = true
	// Many programs abort their shutdown at a second SIGTERM. A command that has handled the first one, however, may
	// have started further processes since.
	receivers := wholeTree
	if t.groupTerminated && t.reaped && t.status.Signal() == syscall.SIGTERM {
		receivers = outsideGroup
	}
	c.signal(t, receivers, syscall.SIGTERM)
	c.signal(t, wholeTree, syscall.SIGCONT) // a suspended process would not handle it
}

// settle passes on the pending signals, and reports whether no process remains that is worth waiting for.
func (t *tree) settle(c *census) bool {
	for _, s := range t.pending {
		c.signal(t, exceptDaemons, s)
	}
	t.pending = nil
	for _, p := range c.signal(t, exceptDaemons, 0) {
		if p.err == nil {
			return false
		}
	}
	t.settling = false
	return true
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
