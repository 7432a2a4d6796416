// Package cputime reads how much time of the processors another process has used.
//
// This package is not a supported API.
package cputime

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"syscall"
	"time"
)

// Of returns the CPU time, user and system, of a process. If it has ended, the error is fs.ErrNotExist.
func Of(pid int) (time.Duration, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if errors.Is(err, syscall.ESRCH) { // it has ended between opening and reading
		err = fmt.Errorf("%w: %w", fs.ErrNotExist, err)
	}
	if err != nil {
		return 0, err
	}
	// The name, in parentheses, may contain spaces; the numbers follow it.
	after := text[bytes.LastIndexByte(text, ')')+1:]
	fields := bytes.Fields(after)
	if len(fields) < 13 {
		return 0, fmt.Errorf("/proc/%d/stat has %d fields", pid, len(fields))
	}
	var ticks int64
	for _, f := range fields[11:13] { // utime, stime
		n, err := strconv.ParseInt(string(f), 10, 64)
		if err != nil {
			return 0, err
		}
		ticks += n
	}
	// The unit is 10 ms on all platforms that we support.
	return time.Duration(ticks) * 10 * time.Millisecond, nil
}
