// Package child starts and supervises every command that the command-line client runs.
//
// The tree of a command is the command and the processes that it starts. On Linux, that is all its descendants,
// whatever their process groups, sessions and parents. On other Unix systems it is the command's process group, and on
// Windows its job object.
//
//	CH1: after Stop, no process of the tree runs, or the error says which do.
//	CH2: until Close, the tree is killed if this program or its guard process dies, even by SIGKILL.
//	CH3: on Unix, the tree is killed at the time given to KillAt, even if this program is suspended.
//	CH4: on Linux, only descendants receive signals, even if PIDs are reused, and none remains a zombie.
package child

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"
)

// Command describes a command to start.
type Command struct {
	Args           []string // the program and its arguments
	Env            []string // added to the environment of this program
	Stdin          io.Reader
	Stdout, Stderr io.Writer

	// KeepDaemons excludes processes from the tree that have started their own session, as daemons do.
	KeepDaemons bool

	// Attached leaves the command in the process group of this program, and lets it run on if this program dies.
	// The caller may only wait for it.
	Attached bool
}

// pipeTimeout is how long pipes are served after the command has exited. Processes that it has left
// behind may hold them open forever.
const pipeTimeout = time.Second

func (c Command) build() *exec.Cmd {
	cmd := exec.Command(c.Args[0], c.Args[1:]...)
	cmd.Env = append(os.Environ(), c.Env...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = c.Stdin, c.Stdout, c.Stderr
	cmd.WaitDelay = pipeTimeout
	return cmd
}

// ExitError reports that a command has not exited with 0.
type ExitError struct {
	Code   int       // 255 if a signal ended the command
	Signal os.Signal // nil if the command exited
}

func (e *ExitError) Error() string {
	if e.Signal != nil {
		return fmt.Sprintf("signal: %v", e.Signal)
	}
	return fmt.Sprintf("exit status %d", e.Code)
}

// StopError reports that a tree has not ended.
type StopError struct {
	Remaining []string // descriptions of processes, each with the cause
}

func (e *StopError) Error() string {
	const shown = 5
	text := "could not stop " + strings.Join(e.Remaining[:min(len(e.Remaining), shown)], ", ")
	if more := len(e.Remaining) - shown; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// Process is a running command. Its methods may be called concurrently, but not after Close.
type Process struct {
	system
	done chan struct{}
	err  error // set before done is closed
}

// Done is closed when the command has exited. Other processes of its tree may still run.
func (p *Process) Done() <-chan struct{} { return p.done }

// Wait waits for the command to exit. An unsuccessful exit is an *ExitError.
func (p *Process) Wait() error {
	<-p.done
	return p.err
}

const (
	pollInterval = 10 * time.Millisecond

	// killTimeout limits the wait for killed processes, which may be blocked in the kernel.
	killTimeout = 5 * time.Second
)
