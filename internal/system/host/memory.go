package host

import (
	"os"
	"path"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
)

// Memory returns how much memory this process may use: that of the machine, or less if a control group limits it, such as
// that of a container or a unit of systemd, or GOMEMLIMIT.
func Memory() int64 { return min(memoryOf("/"), goMemoryLimit) }

// HardMemory is Memory without GOMEMLIMIT, which a process may exceed for a while.
func HardMemory() int64 { return memoryOf("/") }

// goMemoryLimit is GOMEMLIMIT. Package main may set another limit of Go's runtime, which follows from Memory.
var goMemoryLimit = debug.SetMemoryLimit(-1)

// unknownMemory is assumed where the system does not say how much there is.
const unknownMemory = 8 << 30

// memoryOf is Memory for the files of a system below root, without GOMEMLIMIT.
func memoryOf(root string) int64 {
	memory := int64(unknownMemory)
	if _, after, found := strings.Cut(readText(root, "/proc/meminfo"), "MemTotal:"); found {
		if n, err := strconv.ParseInt(strings.Fields(after)[0], 10, 64); err == nil {
			memory = n << 10
		}
	}
	for _, dir := range controlGroups(root, "memory") {
		// The first two belong to cgroup v2. Above memory.high a process is not killed, but is throttled heavily.
		for _, name := range []string{"memory.max", "memory.high", "memory.limit_in_bytes"} {
			if n, err := strconv.ParseInt(strings.TrimSpace(readText(root, path.Join(dir, name))), 10, 64); err == nil && n > 0 {
				memory = min(memory, n)
			}
		}
	}
	return memory
}

func readText(root, name string) string {
	text, _ := os.ReadFile(filepath.Join(root, name))
	return string(text)
}

// controlGroups returns the directories of all groups in which a controller may limit this process: its own and those
// above it.
func controlGroups(root, controller string) (dirs []string) {
	groups, mounts := readText(root, "/proc/self/cgroup"), readText(root, "/proc/self/mountinfo")
	for line := range strings.Lines(groups) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(fields) < 3 {
			continue
		}
		kind := "cgroup2"
		if fields[1] != "" {
			if !slices.Contains(strings.Split(fields[1], ","), controller) {
				continue
			}
			kind = "cgroup"
		}
		top, point, found := groupMount(mounts, kind, controller)
		if !found {
			continue
		}
		// In a container, the mount may show only a part of all groups.
		below, inside := strings.CutPrefix(path.Clean(fields[2]), strings.TrimSuffix(top, "/"))
		if !inside || strings.HasPrefix(below, "/..") {
			below = "/"
		}
		for dir := path.Join(point, below); ; dir = path.Dir(dir) {
			dirs = append(dirs, dir)
			if dir == point || dir == "/" {
				break
			}
		}
	}
	return dirs
}

// groupMount finds the mount of a kind of control groups, and which group is at its top. It does not use procfs,
// which rejects the whole table for one malformed line: an unrelated mount would then hide the memory limit.
func groupMount(mounts, kind, controller string) (top, point string, found bool) {
	for line := range strings.Lines(mounts) {
		before, after, _ := strings.Cut(line, " - ")
		place, system := strings.Fields(before), strings.Fields(after)
		if len(place) < 5 || len(system) < 3 || system[0] != kind {
			continue
		}
		if kind == "cgroup2" || slices.Contains(strings.Split(system[2], ","), controller) {
			return place[3], place[4], true
		}
	}
	return "", "", false
}
