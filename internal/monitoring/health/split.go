package health

import (
	"fmt"
	"slices"
)

// aboutSplit returns what to do about a member that says that others, which still run, were removed: then
// there are two clusters.
func aboutSplit(c *Cluster, other *Member) (t Todo, split bool) {
	var without []string
	for _, m := range c.Members {
		if slices.Contains(m.removedBy, uint64(other.ID)) {
			without = append(without, m.label())
		}
	}
	if len(without) == 0 {
		return t, false
	}
	t = Todo{
		ID: string(Diverged), Level: Bad, Title: fmt.Sprintf("%s runs in a separate cluster, without %s", other.label(), and(without)),
		Text: fmt.Sprintf("It was probably started with --force-new-cluster. Clients that know both clusters read and write different data. "+
			"Compare them, stop the members of the one that is not needed, and let them join the other with 'kvorum rejoin'. Until then, remove %s from the endpoints of one of them.", other.label()),
		Commands: []string{},
	}
	if len(other.ClientURLs) > 0 {
		t.Commands = append(t.Commands, "kvorum --endpoints="+other.ClientURLs[0]+" status")
	}
	return t, true
}
