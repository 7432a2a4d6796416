package archive

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/system/host"
)

// checkMounted returns an error if a path is on a share or disk that /etc/fstab names but that is not mounted. Backups would
// go to the disk below.
func checkMounted(path string) error {
	wanted, err := os.ReadFile("/etc/fstab")
	if err != nil {
		return nil
	}
	mounted, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return nil
	}
	return checkMounts(path, string(wanted), string(mounted))
}

// checkMounts implements checkMounted. wanted is the content of /etc/fstab, and mounted of /proc/self/mounts.
func checkMounts(path, wanted, mounted string) error {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil
	}
	path = resolvePath(path)
	present := host.MountPoints(mounted) // the kernel lists them without symbolic links
	for _, point := range host.MountPoints(wanted) {
		if slices.Contains(present, point) {
			continue // do not resolve a mounted point: it may be an unrelated share that hangs
		}
		if target := resolvePath(point); below(path, target) && !slices.Contains(present, target) {
			return fmt.Errorf("%s is not mounted: run \"mount %s\", or remove it from /etc/fstab", point, point)
		}
	}
	return nil
}

// resolvePath follows the symbolic links in an absolute path whose end, or the target of whose link, may not exist.
func resolvePath(path string) string {
	const linksMax = 40 // as in Linux
	for range linksMax {
		resolved, rest := "/", strings.Split(path, "/")
		target := ""
		for target == "" && len(rest) > 0 {
			resolved, rest = filepath.Join(resolved, rest[0]), rest[1:]
			target, _ = os.Readlink(resolved)
		}
		if target == "" {
			return resolved
		}
		if !filepath.IsAbs(target) {
			target = filepath.Dir(resolved) + "/" + target
		}
		path = target + "/" + strings.Join(rest, "/")
	}
	return path
}

func below(path, point string) bool {
	return point != "/" && (path == point || strings.HasPrefix(path, point+"/"))
}
