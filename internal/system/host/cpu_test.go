package host

import (
	"os"
	"testing"
	"testing/fstest"
)

func TestHasCPUQuota(t *testing.T) {
	const mounts = "30 23 0:26 / /v2 rw - cgroup2 cgroup2 rw\n33 32 0:30 / /v1 rw - cgroup cgroup rw,cpu,cpuacct\n"
	for _, tt := range []struct {
		file, text string
		want       bool
	}{
		{"v2/a/b/cpu.max", "max 100000\n", false},
		{"v2/a/cpu.max", "100000 100000\n", true},
		{"v1/a/cpu.cfs_quota_us", "-1\n", false},
		{"v1/a/cpu.cfs_quota_us", "50000\n", true},
	} {
		root := t.TempDir()
		err := os.CopyFS(root, fstest.MapFS{
			"proc/self/cgroup":    {Data: []byte("1:cpu,cpuacct:/a\n0::/a/b\n")},
			"proc/self/mountinfo": {Data: []byte(mounts)},
			tt.file:               {Data: []byte(tt.text)},
		})
		if err != nil {
			t.Fatal(err)
		}
		if got := hasCPUQuota(root); got != tt.want {
			t.Errorf("%s = %q: %v", tt.file, tt.text, got)
		}
	}
}
