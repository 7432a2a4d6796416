package host

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"

	"github.com/kvorum/kvorum/internal/system/datadir"
)

// StopReason returns why no server may start on a data directory, with the remedy. It returns "" if there is no such
// reason, or if "kvorum rejoin" has been run since.
func StopReason(dir string) string {
	dir = datadir.Find(dir)
	if _, err := os.Stat(filepath.Join(dir, datadir.Rejoin)); err == nil {
		return ""
	}
	text, _ := os.ReadFile(filepath.Join(dir, datadir.Stopped)) // usually there is none
	return strings.TrimSpace(string(text))
}

// Owner returns the IDs of the cluster and the member that a data directory belongs to. Zero: unknown.
func Owner(dir string) (cluster, member uint64) {
	var identity struct {
		Cluster uint64 `json:"cluster_id,string"`
		Member  uint64 `json:"member_id,string"`
	}
	text, err := os.ReadFile(filepath.Join(datadir.Find(dir), datadir.Identity))
	if err != nil || json.Unmarshal(text, &identity) != nil {
		return 0, 0
	}
	return identity.Cluster, identity.Member
}
