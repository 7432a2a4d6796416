package host

import (
	"os"
	"path/filepath"
	"testing"
)

func TestMemoryOf(t *testing.T) {
	const (
		mib      = 1 << 20
		meminfo  = "MemTotal:        8388608 kB\nMemFree: 1 kB\n"
		version2 = "30 23 0:26 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw\n"
		version1 = "33 32 0:30 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n36 32 0:33 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n"
		docker1  = "36 32 0:33 /docker/abc /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n"
	)
	for name, c := range map[string]struct {
		files map[string]string
		want  int64
	}{
		"nothing is known": {nil, unknownMemory},
		"no limit": {map[string]string{
			"proc/meminfo": meminfo, "proc/self/cgroup": "0::/\n", "proc/self/mountinfo": version2, "sys/fs/cgroup/memory.max": "max\n",
		}, 8192 * mib},
		"container": {map[string]string{
			"proc/meminfo": meminfo, "proc/self/cgroup": "0::/\n", "proc/self/mountinfo": version2, "sys/fs/cgroup/memory.max": "268435456\n",
		}, 256 * mib},
		"unit of systemd": {map[string]string{
			"proc/meminfo": meminfo, "proc/self/cgroup": "0::/system.slice/kvorum.service\n", "proc/self/mountinfo": version2,
			"sys/fs/cgroup/system.slice/kvorum.service/memory.max": "536870912\n",
		}, 512 * mib},
		"group above": {map[string]string{
			"proc/meminfo": meminfo, "proc/self/cgroup": "0::/a.slice/b.slice\n", "proc/self/mountinfo": version2,
			"sys/fs/cgroup/a.slice/b.slice/memory.max": "536870912\n", "sys/fs/cgroup/a.slice/memory.high": "134217728\n",
		}, 128 * mib},
		"version 1": {map[string]string{
			"proc/meminfo": meminfo, "proc/self/cgroup": "4:memory:/a/b\n1:cpu:/\n0::/\n", "proc/self/mountinfo": version1,
			"sys/fs/cgroup/memory/a/b/memory.limit_in_bytes": "9223372036854771712\n", "sys/fs/cgroup/memory/a/memory.limit_in_bytes": "536870912\n",
		}, 512 * mib},
		"container of version 1": {map[string]string{
			"proc/meminfo": meminfo, "proc/self/cgroup": "4:memory:/docker/abc\n", "proc/self/mountinfo": docker1,
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "268435456\n",
		}, 256 * mib},
		"elsewhere in a namespace": {map[string]string{
			"proc/meminfo": meminfo, "proc/self/cgroup": "0::/../other\n", "proc/self/mountinfo": version2, "sys/fs/cgroup/memory.max": "268435456\n",
		}, 256 * mib},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			for file, text := range c.files {
				file = filepath.Join(root, file)
				if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			if got := memoryOf(root); got != c.want {
				t.Errorf("got %d MiB, want %d", got/mib, c.want/mib)
			}
		})
	}
}
