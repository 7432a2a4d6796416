// Package cputime reads the CPU time that another process has used. It works only on Linux.
package cputime

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"golang.org/x/sys/unix"
)

// Of returns the CPU time, user and system, of a process. If it has ended, the error is fs.ErrNotExist.
//
// It reads the CPU clock of the process, because /proc counts in steps of 10 ms, which is too coarse for short measurements.
func Of(pid int) (time.Duration, error) {
	const schedulerTime = 2                 // CPUCLOCK_SCHED
	clock := int32(^pid<<3 | schedulerTime) // what clock_getcpuclockid(3) returns
	var used unix.Timespec
	err := unix.ClockGettime(clock, &used)
	if errors.Is(err, unix.EINVAL) {
		err = fs.ErrNotExist
	}
	if err != nil {
		return 0, fmt.Errorf("CPU time of process %d: %w", pid, err)
	}
	return time.Duration(used.Nano()), nil
}
