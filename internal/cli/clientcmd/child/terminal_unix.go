//go:build unix

package child

import (
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// jobControl shares the controlling terminal with a command.
//
// A new process group is in the background, so the kernel suspends it when it reads from the
// controlling terminal or changes its modes. Only then does it become the foreground group. Until
// then, ^C still reaches the script that called this program, and a pager behind a pipe still works.
type jobControl struct {
	group int
	lent  bool // the group was moved to the foreground
}

// stopped handles the suspension of the command by a signal, and reports whether the command should continue.
func (t *jobControl) stopped(by syscall.Signal) bool {
	if by == syscall.SIGSTOP {
		return false // not job control: its sender decides when the command continues
	}
	if by != syscall.SIGTSTP && moveForeground(syscall.Getpgrp(), t.group) {
		t.lent = true
	} else {
		t.reclaim()
		suspend()
	}
	return true
}

func (t *jobControl) reclaim() {
	if t.lent {
		t.lent = false
		moveForeground(t.group, syscall.Getpgrp())
	}
}

// moveForeground gives the controlling terminal to the group to, if the group from has it.
func moveForeground(from, to int) bool {
	tty, err := unix.Open("/dev/tty", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(tty)
	if current, err := unix.IoctlGetInt(tty, unix.TIOCGPGRP); err != nil || current != from {
		return false
	}
	signal.Ignore(syscall.SIGTTOU) // or else taking the terminal back would suspend this program
	return unix.IoctlSetPointerInt(tty, unix.TIOCSPGRP, to) == nil
}

// suspend suspends the job that this program belongs to, so that the shell shows its prompt. It
// returns when the shell continues the job.
func suspend() {
	if !underJobControl() {
		time.Sleep(100 * time.Millisecond) // the command may be suspended again at once
		return
	}
	continued := make(chan os.Signal, 1)
	signal.Notify(continued, syscall.SIGCONT)
	defer signal.Stop(continued)
	if syscall.Kill(0, syscall.SIGSTOP) == nil {
		<-continued
	}
}

// underJobControl reports whether a shell could continue this program: it has a controlling terminal,
// and is not in the group of the session leader.
func underJobControl() bool {
	tty, err := os.Open("/dev/tty")
	if err != nil {
		return false
	}
	tty.Close()
	session, err := unix.Getsid(0)
	return err == nil && session != syscall.Getpgrp()
}
