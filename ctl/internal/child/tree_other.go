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

func (t *tree) ended(_, _ bool) bool { return syscall.Kill(-t.pid, 0) == syscall.ESRCH }

// signal ignores errors, because macOS also reports EPERM for a group of zombies.
func (t *tree) signal(s syscall.Signal) []survivor {
	_ = syscall.Kill(-t.pid, s)
	return []survivor{{name: fmt.Sprintf("process group %d", t.pid)}}
}
