package tuning

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// LockMemory locks the process's pages in memory. Pages that are reserved but never touched use none.
func LockMemory() error {
	err := unix.Mlockall(unix.MCL_CURRENT | unix.MCL_FUTURE | unix.MCL_ONFAULT)
	if errors.Is(err, unix.EINVAL) { // Linux before 4.4
		err = unix.Mlockall(unix.MCL_CURRENT | unix.MCL_FUTURE)
	}
	return err
}

// residentMemory returns the resident bytes of this process that are not backed by files.
func residentMemory() int64 {
	self, err := procfs.Self()
	if err != nil {
		return 0
	}
	m, _ := self.Statm() // zero on failure
	return int64(m.ResidentBytes() - m.SHRBytes())
}

// processTime returns the CPU time that this process has used.
func processTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &t) // zero counts as idle
	return time.Duration(t.Nano())
}

// ReleaseProgram removes the program file from the process and from the page cache. A witness calls it, because it
// uses only a small part of the program. The kernel reads that part again.
func ReleaseProgram() {
	unmapProgram()
	if program, err := os.Open("/proc/self/exe"); err == nil {
		_ = unix.Fadvise(int(program.Fd()), 0, 0, unix.FADV_DONTNEED)
		program.Close()
	}
}

// unmapProgram removes the pages of the program file from the process. It skips mappings with pages that the dynamic
// linker or a debugger has modified, whether these are resident or swapped out.
func unmapProgram() {
	maps, _ := os.ReadFile("/proc/self/smaps")
	var from, to uintptr // address range of the current mapping, if it is an unmodified read-only file
	for line := range strings.Lines(string(maps)) {
		fields := strings.Fields(line)
		switch {
		case !strings.HasSuffix(fields[0], ":"): // the next mapping: range, permissions, offset, device, inode, path
			from, to = 0, 0
			if strings.HasPrefix(fields[1], "r-") && fields[4] != "0" {
				_, _ = fmt.Sscanf(fields[0], "%x-%x", &from, &to)
			}
		case fields[0] == "Anonymous:" && fields[1] != "0":
			from, to = 0, 0
		case fields[0] == "Swap:" && fields[1] == "0" && from < to: // this line follows "Anonymous:"
			for _, advice := range []uintptr{unix.MADV_NOHUGEPAGE, unix.MADV_DONTNEED} {
				_, _, _ = unix.Syscall(unix.SYS_MADVISE, from, to-from, advice) // on failure, the pages stay mapped
			}
		}
	}
}
