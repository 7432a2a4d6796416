package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"
)

// othersMax is the share of the cores that other processes may use during a measurement. They slow some servers more
// than others, so they change the ratios too.
const othersMax = 0.1

// checkOthers returns an error if other processes used too large a share of the cores.
func checkOthers(share float64) error {
	if share > othersMax {
		return fmt.Errorf("other processes used %.1f %% of the cores, and the limit is %.0f %%", 100*share, 100*othersMax)
	}
	return nil
}

// othersMeter measures the CPU time of other processes during some work. Time that a hypervisor steals counts too.
// The benchmark, the programs that it starts and the kernel's threads, which write their files, do not.
type othersMeter struct {
	used, available time.Duration
}

// during adds the time of some work to the measurement.
func (m *othersMeter) during(work func() error) error {
	before, err := readCPU("/proc", os.Getpid())
	if err != nil {
		return err
	}
	began := time.Now()
	errWork := work()
	after, err := readCPU("/proc", os.Getpid())
	if err == nil {
		m.used += after.othersSince(before)
		m.available += time.Since(began) * time.Duration(runtime.NumCPU())
	}
	return errors.Join(errWork, err)
}

// share returns the share of all cores, from 0 to 1. The kernel counts in ticks, so the share is of at least
// a second: otherwise a single tick could spoil a short measurement.
func (m *othersMeter) share() float64 {
	return min(max(m.used, 0).Seconds()/max(m.available, time.Second).Seconds(), 1)
}

// cpuTimes is the CPU time used since the machine started.
type cpuTimes struct {
	all    time.Duration
	own    time.Duration         // a process and its programs, also those that have exited
	kernel map[int]time.Duration // by thread, since the time of those that exit is lost
}

func (t cpuTimes) othersSince(before cpuTimes) time.Duration {
	others := t.all - before.all - (t.own - before.own)
	for id, used := range t.kernel {
		others -= used - before.kernel[id]
	}
	return others
}

// readCPU reads the CPU times for the process self. proc is the mount point of procfs.
func readCPU(proc string, self int) (cpuTimes, error) {
	t := cpuTimes{kernel: map[int]time.Duration{}}
	text, err := os.ReadFile(filepath.Join(proc, "stat"))
	if err != nil {
		return t, err
	}
	// cpu user nice system idle iowait irq softirq steal ...
	if t.all, err = sumTicks(strings.Fields(string(text)), 1, 2, 3, 6, 7, 8); err != nil {
		return t, fmt.Errorf("%s/stat: %w", proc, err)
	}
	processes, err := readProcesses(proc)
	for id, p := range processes {
		switch {
		case p.kernel:
			t.kernel[id] = p.used
		// Each server leads a process group. That also holds its strace, which is no child of self.
		case id == self || p.parent == self || processes[p.group].parent == self:
			t.own += p.used
		}
	}
	return t, err
}

type processStat struct {
	parent, group int
	kernel        bool
	used          time.Duration // with that of the children that it has waited for
}

func readProcesses(proc string) (map[int]processStat, error) {
	const kernelThread = 0x00200000 // PF_KTHREAD
	entries, err := os.ReadDir(proc)
	all := map[int]processStat{}
	for _, entry := range entries {
		id, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		text, err := os.ReadFile(filepath.Join(proc, entry.Name(), "stat"))
		if err != nil {
			continue // it has exited
		}
		// After the name, which may contain spaces: state ppid pgrp session tty tpgid flags, four counts of faults,
		// utime stime cutime cstime ...
		fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
		var p processStat
		if p.used, err = sumTicks(fields, 11, 12, 13, 14); err != nil {
			return nil, fmt.Errorf("process %d: %w", id, err)
		}
		p.parent, _ = strconv.Atoi(fields[1]) // these are numbers if the later fields are
		p.group, _ = strconv.Atoi(fields[2])
		flags, _ := strconv.ParseUint(fields[6], 10, 64)
		p.kernel = flags&kernelThread != 0
		all[id] = p
	}
	return all, err
}

// sumTicks adds some fields of a file in /proc, which count in units of 10 ms.
func sumTicks(fields []string, indexes ...int) (sum time.Duration, err error) {
	for _, i := range indexes {
		if i >= len(fields) {
			return 0, fmt.Errorf("only %d fields", len(fields))
		}
		ticks, err := strconv.ParseInt(fields[i], 10, 64)
		if err != nil {
			return 0, err
		}
		sum += time.Duration(ticks) * 10 * time.Millisecond
	}
	return sum, nil
}
