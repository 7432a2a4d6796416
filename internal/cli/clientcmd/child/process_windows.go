package child

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
)

var forwarded = []os.Signal{os.Interrupt, syscall.SIGTERM}

// Guard starts commands. It needs no process of its own: Windows kills a job object when its last
// handle is closed. The zero value is ready for use.
type Guard struct{}

// NewGuard returns a guard, which serves any number of commands. The caller must call Close.
func NewGuard() (*Guard, error) { return &Guard{}, nil }

// Close ends the guard. All its processes must have been closed.
func (*Guard) Close() {}

// system is the job object of a command.
type system struct{ job windows.Handle }

// Start starts a command. The caller must call Close on the result.
func (*Guard) Start(c Command) (*Process, error) {
	job, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		return nil, fmt.Errorf("create a job object: %w", err)
	}
	p := &Process{system: system{job}, done: make(chan struct{})}
	cmd := c.build()
	if err := cmd.Start(); err != nil {
		p.Close()
		return nil, err
	}
	var limits uint32
	if !c.Attached {
		limits = windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE
	}
	if err := errors.Join(p.limit(limits), p.add(cmd.Process.Pid)); err != nil {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		p.Close()
		return nil, fmt.Errorf("add the command to a job object: %w", err)
	}
	go func() {
		defer close(p.done)
		if exited, ok := errors.AsType[*exec.ExitError](cmd.Wait()); ok {
			p.err = &ExitError{Code: exited.ExitCode()}
		}
	}()
	return p, nil
}

func (g system) add(pid int) error {
	process, err := windows.OpenProcess(windows.PROCESS_SET_QUOTA|windows.PROCESS_TERMINATE, false, uint32(pid))
	if err != nil {
		return err
	}
	defer windows.CloseHandle(process)
	return windows.AssignProcessToJobObject(g.job, process)
}

func (g system) limit(flags uint32) error {
	var info windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION
	info.BasicLimitInformation.LimitFlags = flags
	_, err := windows.SetInformationJobObject(g.job, windows.JobObjectExtendedLimitInformation,
		uintptr(unsafe.Pointer(&info)), uint32(unsafe.Sizeof(info)))
	return err
}

// Signal does nothing: the console sends its events to all attached processes.
func (system) Signal(os.Signal) {}

// terminate does nothing: Windows has no signal that asks a process to exit.
func (p *Process) terminate() <-chan struct{} { return p.done }

// KillAt does nothing: there is no guard process that could act for a suspended program.
func (system) KillAt(time.Time) {}

// Close ends the supervision. Processes that remain in the tree keep running.
func (g system) Close() {
	_ = g.limit(0)
	_ = windows.CloseHandle(g.job)
}

// Stop kills the job at once, because Windows has no signal that asks a process to exit.
func (p *Process) Stop(time.Duration) error {
	_ = windows.TerminateJobObject(p.job, 1)
	for began := time.Now(); p.exists(); time.Sleep(pollInterval) {
		if time.Since(began) > killTimeout {
			return &StopError{[]string{"the processes of the command"}}
		}
	}
	<-p.done
	return nil
}

func (g system) exists() bool {
	var info struct { // JOBOBJECT_BASIC_ACCOUNTING_INFORMATION
		_      [4]int64
		_      [2]uint32
		active uint32
		_      uint32
	}
	err := windows.QueryInformationJobObject(g.job, windows.JobObjectBasicAccountingInformation,
		uintptr(unsafe.Pointer(&info)), uint32(unsafe.Sizeof(info)), nil)
	return err != nil || info.active > 0
}
