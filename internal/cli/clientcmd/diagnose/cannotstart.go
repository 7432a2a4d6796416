package diagnose

import (
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/system/host"
)

// referToDataDir corrects the advice for a member that is down, if its data directory dir shows that it cannot start.
// The cluster sees only that the member does not respond, and advises starting it.
func referToDataDir(findings []finding, dir string, c *health.Cluster) {
	cluster, member := host.Owner(dir)
	if health.ID(cluster) != c.ID || host.StopReason(dir) == "" {
		return
	}
	for i, f := range findings {
		if c.SaysDown(f.ID, f.Title, health.ID(member)) {
			findings[i].Text = "It cannot start from " + dir + ": follow the advice for that directory below."
		}
	}
}
