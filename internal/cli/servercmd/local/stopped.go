package local

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/system/host"
)

// DoctorDirs returns DataDirs, and the directories whose servers were stopped before they became members.
func DoctorDirs() []string {
	pattern, err := config.DefaultDataDir(os.Environ(), "*")
	if err != nil {
		return nil
	}
	all, _ := filepath.Glob(pattern)
	return slices.DeleteFunc(all, func(dir string) bool { return !IsMember(dir) && host.StopReason(dir) == "" })
}
