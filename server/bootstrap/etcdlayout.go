package bootstrap

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/base/datadir"
)

// etcdDir is the subdirectory in which etcd keeps all its data.
const etcdDir = "member"

// checkEtcdLayout notices a deployment that expects the data in etcdDir. A volume there would stay empty, so a new
// member does not start.
func checkEtcdLayout(dataDir string, log *slog.Logger) error {
	dir := filepath.Join(dataDir, etcdDir)
	if _, err := os.Lstat(dir); err != nil {
		return nil
	}
	if _, err := os.Stat(filepath.Join(dir, "snap", "db")); err == nil {
		return nil // ReadIdentity rejects the data of etcd
	}
	if _, err := os.Stat(filepath.Join(dataDir, datadir.Identity)); err != nil && separateVolume(dir) {
		return fmt.Errorf("%s is a mount point or a link, but kvorum keeps its data in %s itself, so it would not "+
			"be on that volume: mount it at %[2]s, or set --data-dir=%[1]s", dir, dataDir)
	}
	log.Warn("the data is not in the subdirectory that etcd uses: scripts that copy, move or delete it have no "+
		"effect", "unused", dir, "data-dir", dataDir)
	return nil
}

// separateVolume reports whether a directory is a symbolic link or, on Linux, a mount point.
func separateVolume(dir string) bool {
	info, err := os.Lstat(dir)
	if err != nil || info.Mode()&os.ModeSymlink != 0 {
		return err == nil && isDir(dir)
	}
	if dir, err = filepath.Abs(dir); err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil || !info.IsDir() {
		return false
	}
	mounts, _ := os.ReadFile("/proc/self/mounts") // other systems have none
	escaped := strings.NewReplacer(`\`, `\134`, " ", `\040`, "\t", `\011`, "\n", `\012`).Replace(dir)
	return slices.ContainsFunc(strings.Split(string(mounts), "\n"), func(line string) bool {
		fields := strings.Split(line, " ")
		return len(fields) > 1 && fields[1] == escaped
	})
}
