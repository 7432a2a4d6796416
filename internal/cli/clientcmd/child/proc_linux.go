package child

import (
	"strconv"
	"syscall"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// process is an entry of /proc.
type process struct {
	pid     int
	started uint64 // tells processes with the same PID apart
	name    string
	zombie  bool

	parent, group, session int
}

func readProcess(pid int) (process, error) { return statProcess(procfs.NewProc(pid)) }

// readSelf returns this process under its PID in /proc, which may belong to another PID namespace.
func readSelf() (process, error) { return statProcess(procfs.Self()) }

func statProcess(p procfs.Proc, err error) (process, error) {
	if err != nil {
		return process{}, err
	}
	s, err := p.Stat()
	return process{
		pid: s.PID, started: s.Starttime, name: s.Comm, zombie: s.State == "Z",
		parent: s.PPID, group: s.PGRP, session: s.Session,
	}, err
}

// exists reports whether the PID still belongs to the same process.
func (p process) exists() bool {
	now, err := readProcess(p.pid)
	return err == nil && now.started == p.started
}

func allProcesses() (all []process) {
	entries, _ := procfs.AllProcs()
	for _, entry := range entries {
		if p, err := statProcess(entry, nil); err == nil {
			all = append(all, p)
		}
	}
	return all
}

// descendants returns the descendants of root in a listing, parents first. It may miss some that start meanwhile.
//
// /proc is not a snapshot: a parent's PID may be reused while it is being read. So the listing only yields candidates.
// Each is read again, and counts only if its parent is a known descendant both before and after that (CH4).
func descendants(all []process, root process) []process {
	candidates := map[int][]int{} // by parent
	for _, p := range all {
		candidates[p.parent] = append(candidates[p.parent], p.pid)
	}
	found := []process{root}
	for i := 0; i < len(found); i++ {
		parent := found[i]
		for _, pid := range candidates[parent.pid] {
			p, err := readProcess(pid)
			if err != nil {
				continue
			}
			isChildOf := func(q process) bool { return p.parent == q.pid && q.exists() }
			if isChildOf(parent) || isChildOf(root) {
				found = append(found, p)
			}
		}
		delete(candidates, parent.pid)
	}
	return found[1:]
}

// signal returns ESRCH if the process does not exist any more. foreign says that its PID is from another namespace.
func (p process) signal(s syscall.Signal, foreign bool) error {
	// The open directory refers to one process, even if its PID is reused after the check.
	dir, err := unix.Open("/proc/"+strconv.Itoa(p.pid), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return syscall.ESRCH
	}
	defer unix.Close(dir)
	if !p.exists() {
		return syscall.ESRCH
	}
	err = unix.PidfdSendSignal(dir, s, nil, 0)
	if err != nil && err != syscall.ESRCH && !foreign {
		return syscall.Kill(p.pid, s) // kernels before 5.1, and some sandboxes, lack that call
	}
	return err
}
