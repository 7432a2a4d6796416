package bootstrap

import (
	"fmt"
	"strings"

	"github.com/kvorum/kvorum/internal/config"
)

// CheckRestored returns an error if --initial-cluster names more members than a directory that was restored or
// imported contains. Started so on several machines, each would be a cluster of its own, and accept writes.
func CheckRestored(s *config.Server, members int) error {
	if len(s.InitialCluster) <= max(1, members) {
		return nil
	}
	var names []string
	for _, seed := range s.InitialCluster {
		names = append(names, seed.Name)
	}
	return fmt.Errorf("data directory %s was restored or imported for a cluster of %d, but %s names %s: each of them would start a separate cluster. "+
		"Remove that setting, start this member, and let the others join it with 'kvorum rejoin'. "+
		"Or restore a snapshot for all of them, on each machine: kvorum snapshot restore FILE --data-dir NEW --name %s --initial-cluster %s --initial-advertise-peer-urls %s",
		s.DataDir, members, s.Source("initial-cluster"), strings.Join(names, ", "),
		s.Name, s.InitialCluster, strings.Join(s.InitialAdvertisePeerURLs.Strings(), ","))
}
