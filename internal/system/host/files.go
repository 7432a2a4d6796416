package host

import "os"

// OpenFiles returns how many files and connections this process has open, and their limit. Zero: the
// system does not report them.
func OpenFiles() (used, limit int64) {
	if names, err := os.ReadDir("/proc/self/fd"); err == nil {
		used = int64(len(names))
	}
	return used, int64(FileLimit())
}
