package launch

import (
	"syscall"
	"testing"
)

func dieWithParent(attributes *syscall.SysProcAttr) { attributes.Pdeathsig = syscall.SIGKILL }

// Pause sends SIGSTOP, and returns when the process has stopped.
func (p *Child) Pause(t testing.TB) {
	t.Helper()
	if err := p.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	var status syscall.WaitStatus
	for !status.Stopped() {
		if _, err := syscall.Wait4(p.Process.Pid, &status, syscall.WUNTRACED, nil); err != nil {
			t.Fatalf("wait for a process to stop: %v", err)
		}
	}
}

// Resume continues a process after Pause.
func (p *Child) Resume() { p.Signal(syscall.SIGCONT) }
