package server

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/startup"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// checkNeighbors refuses to bootstrap a cluster beside the default data directory of a stopped member. That member was probably
// restarted with another --name, and would now serve an empty store without authentication. etcd does so, and a member that joins
// a cluster serves that cluster's data, so those only get a warning. start may be nil.
func checkNeighbors(s *config.Server, start *bootstrap.Start) error {
	if start == nil || start.Action != startup.Bootstrap || s.EtcdLayout || s.Witness {
		return nil
	}
	if other := stoppedNeighbor(s); other != "" {
		return fmt.Errorf("a stopped member has data in %s, but the name %q selects the empty directory %s: "+
			"to continue with that data, add --data-dir %s; to bootstrap another cluster, add --data-dir %s",
			other, s.Name, s.DataDir, shell.Quote(other), shell.Quote(s.DataDir))
	}
	return nil
}

// stoppedNeighbor returns the data directory of a stopped member beside a new one that is derived from --name, or "".
func stoppedNeighbor(s *config.Server) string {
	suffix, isDerived := strings.CutPrefix(filepath.Base(s.DataDir), s.Name)
	if s.HasDataDir() || !isDerived || !datadir.IsNew(s.DataDir) {
		return ""
	}
	parent := filepath.Dir(s.DataDir)
	entries, _ := os.ReadDir(parent) // it may not exist yet
	for _, e := range entries {
		other := filepath.Join(parent, e.Name())
		if _, member := host.Owner(other); member == 0 || !strings.HasSuffix(other, suffix) {
			continue
		}
		if running, _ := host.IsRunning(other); !running {
			return other
		}
	}
	return ""
}
