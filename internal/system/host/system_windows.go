package host

import "golang.org/x/sys/windows"

// FileLimit returns how many files this process may open.
func FileLimit() int { return 1 << 20 } // only memory limits them

// diskSpace returns the size of the disk that contains dir, and how much of it is free.
func diskSpace(dir string) (total, free int64) {
	var size, available uint64
	if name, err := windows.UTF16PtrFromString(dir); err == nil {
		_ = windows.GetDiskFreeSpaceEx(name, &available, &size, nil) // zero: unknown
	}
	return int64(size), int64(available)
}
