//go:build unix

package host

import "syscall"

// FileLimit returns how many files this process may open, which also limits its connections. Go raises it to
// the hard limit when the process starts.
func FileLimit() int {
	var r syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r); err != nil {
		return 1024
	}
	return int(min(r.Cur, 1<<30)) // it may be infinite
}
