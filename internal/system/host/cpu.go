package host

import (
	"path"
	"strconv"
	"strings"
)

// HasCPUQuota reports whether a control group limits the CPU time of this process.
func HasCPUQuota() bool { return hasCPUQuota("/") }

func hasCPUQuota(root string) bool {
	for _, dir := range controlGroups(root, "cpu") {
		for _, name := range []string{"cpu.max", "cpu.cfs_quota_us"} { // "max PERIOD" and -1 mean no quota
			quota, _, _ := strings.Cut(strings.TrimSpace(readText(root, path.Join(dir, name))), " ")
			if n, err := strconv.ParseInt(quota, 10, 64); err == nil && n > 0 {
				return true
			}
		}
	}
	return false
}
