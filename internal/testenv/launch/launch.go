// Package launch starts the processes of tests: servers, commands and other programs. A process ends with its test,
// and on Linux also with a test binary that panics or is killed.
package launch

import (
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	_ "github.com/kvorum/kvorum/internal/testenv" // processes inherit nothing from the caller of the tests
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// exitTimeout bounds an exit that takes no time on an idle machine.
const exitTimeout = 2 * time.Minute

// A Child is a started command. Do not call its Wait.
type Child struct {
	*exec.Cmd
	Log    *Log // standard output and error, unless the command has its own writer for them
	exited chan struct{}
}

// Start starts a command, and kills it at the end of the test. If the test fails, it logs the end of the output.
func Start(t testing.TB, cmd *exec.Cmd) *Child {
	t.Helper()
	p := &Child{Cmd: cmd, Log: newLog(t), exited: make(chan struct{})}
	if cmd.Stdout == nil {
		cmd.Stdout = p.Log.file
	}
	if cmd.Stderr == nil {
		cmd.Stderr = p.Log.file
	}
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	dieWithParent(cmd.SysProcAttr)
	if err := cmd.Start(); err != nil {
		t.Fatalf("start %q: %v", cmd.Args, err)
	}
	go func() {
		defer close(p.exited)
		_ = cmd.Wait() // ProcessState has the result
	}()
	t.Cleanup(func() {
		p.Kill()
		if tail := p.Log.Tail(); t.Failed() && tail != "" {
			t.Logf("the output of %.200q ends with:\n%s", strings.Join(cmd.Args, " "), tail)
		}
		p.Log.close()
	})
	return p
}

// StartReading is like Start, but returns standard output and error as a stream. The stream ends when the process and
// all its descendants have closed it. A read fails after exitTimeout from the start.
func StartReading(t testing.TB, cmd *exec.Cmd) (*Child, io.Reader) {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	t.Cleanup(func() { r.Close() })
	if err := r.SetReadDeadline(time.Now().Add(exitTimeout)); err != nil {
		t.Fatal(err)
	}
	cmd.Stdout = w
	if cmd.Stderr == nil {
		cmd.Stderr = w
	}
	return Start(t, cmd), r
}

// Exited returns a channel that is closed when the process has exited.
func (p *Child) Exited() <-chan struct{} { return p.exited }

// Running reports whether the process has not exited.
func (p *Child) Running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// ExitCode waits for the exit, and returns its code, or -1 after a signal.
func (p *Child) ExitCode(t testing.TB) int {
	t.Helper()
	select {
	case <-p.exited:
	case <-time.After(exitTimeout):
		t.Fatalf("%q does not exit", p.Args)
	}
	return p.ProcessState.ExitCode()
}

// Signal sends a signal, unless the process has exited.
func (p *Child) Signal(s os.Signal) { _ = p.Process.Signal(s) }

// Kill sends SIGKILL and waits for the exit.
func (p *Child) Kill() {
	p.Signal(os.Kill)
	<-p.exited
}

// Stop sends SIGTERM and waits for the exit. It kills a process that does not exit.
func (p *Child) Stop() {
	p.Signal(syscall.SIGTERM)
	select {
	case <-p.exited:
	case <-time.After(exitTimeout):
		p.Kill()
	}
}

// AwaitOutput waits until the output contains a text.
func (p *Child) AwaitOutput(t testing.TB, text string) {
	t.Helper()
	wait.For(t, "the output "+text, func() bool { return strings.Contains(p.Log.String(), text) })
}
