package child

import (
	"bytes"
	"errors"
	"os"
	"strconv"
	"strings"
	"syscall"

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

func readProcess(pid string) (process, error) {
	stat, err := os.ReadFile("/proc/" + pid + "/stat")
	if err != nil {
		return process{}, err
	}
	return parseStat(stat)
}

// parseStat parses "PID (NAME) STATE PARENT GROUP SESSION ...". The name may contain any bytes.
func parseStat(stat []byte) (p process, _ error) {
	const startedField = 19 // index of the start time among the fields after the name
	opening, closing := bytes.IndexByte(stat, '('), bytes.LastIndexByte(stat, ')')
	fields := strings.Fields(string(stat[closing+1:]))
	if opening < 0 || closing < opening || len(fields) <= startedField {
		return process{}, errors.New("malformed stat file")
	}
	var errs [5]error
	p.name, p.zombie = string(stat[opening+1:closing]), fields[0] == "Z"
	p.pid, errs[0] = strconv.Atoi(string(bytes.TrimSpace(stat[:opening])))
	p.parent, errs[1] = strconv.Atoi(fields[1])
	p.group, errs[2] = strconv.Atoi(fields[2])
	p.session, errs[3] = strconv.Atoi(fields[3])
	p.started, errs[4] = strconv.ParseUint(fields[startedField], 10, 64)
	return p, errors.Join(errs[:]...)
}

// exists reports whether the PID still belongs to the same process.
func (p process) exists() bool {
	now, err := readProcess(strconv.Itoa(p.pid))
	return err == nil && now.started == p.started
}

func allProcesses() (all []process) {
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		if name := entry.Name(); '0' <= name[0] && name[0] <= '9' {
			if p, err := readProcess(name); err == nil {
				all = append(all, p)
			}
		}
	}
	return all
}

// descendants returns the descendants of root in a listing, parents first. It may miss some that start meanwhile.
//
// /proc is not a snapshot: a parent's PID may be reused while it is being read. So the listing only yields candidates.
// Each is read again, and counts only if its parent is a known descendant both before and after that (P4).
func descendants(all []process, root process) []process {
	candidates := map[int][]string{} // by parent
	for _, p := range all {
		candidates[p.parent] = append(candidates[p.parent], strconv.Itoa(p.pid))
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
