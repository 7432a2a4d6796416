//go:build unix && !linux

package child

import (
	"fmt"
	"os"
	"syscall"
)

// These systems have no portable way to adopt orphans, so a tree is a process group.

func executable() (string, error) { return os.Executable() }

func becomeGuard() {}

func dieWithParent(*syscall.SysProcAttr) {}

func (*tree) needsPolling() bool { return true }

func mark(treeID) {}

type census struct{}

func newCensus(map[treeID]*tree, bool) *census { return nil }

func (*census) ended(t *tree, _ bool) bool { return syscall.Kill(-t.pid, 0) == syscall.ESRCH }

func (*census) signal(t *tree, to part, s syscall.Signal) []survivor {
	if to == outsideGroup {
		return nil
	}
	return signalGroup(t.pid, s)
}

func killAbandoned(_ treeID, group int) []survivor { return signalGroup(group, syscall.SIGKILL) }

// signalGroup reports no errors, because macOS also returns EPERM for a group of zombies.
func signalGroup(group int, s syscall.Signal) []survivor {
	if group == 0 || syscall.Kill(-group, s) == syscall.ESRCH {
		return nil
	}
	return []survivor{{name: fmt.Sprintf("process group %d", group)}}
}
