package host

import (
	"path/filepath"
	"slices"
	"strings"
)

// MountPoints returns the mount points in the text of /etc/fstab or /proc/self/mounts. It omits file systems that are
// only mounted by hand.
func MountPoints(table string) (points []string) {
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)
	for line := range strings.Lines(table) {
		fields := strings.Fields(line)
		manual := len(fields) > 3 && slices.Contains(strings.Split(fields[3], ","), "noauto") &&
			!strings.Contains(fields[3], "x-systemd.automount")
		if len(fields) > 2 && !manual && !strings.HasPrefix(fields[0], "#") && filepath.IsAbs(fields[1]) {
			points = append(points, filepath.Clean(unescape.Replace(fields[1])))
		}
	}
	return points
}
