package health

import (
	"fmt"
	"slices"
	"strings"
)

// A member that has moved dials the others at their recorded addresses, and they reach it over its connections. So one
// member at its recorded address restores the quorum, although two moved members still cannot reach each other. If all
// have moved, none finds another, and without a quorum they cannot record their new addresses.

// aboutMoved returns the finding of a cluster without a quorum whose reporting member has left its recorded address.
func aboutMoved(c *Cluster) (t Todo, moved bool) {
	m := c.member(c.Member)
	if c.Answering >= c.Needed || c.begins() || m == nil || m.facts == nil || len(m.facts.MovedTo) == 0 {
		return t, false
	}
	var recorded []string
	for _, one := range c.Members {
		if one.Voter && !one.Witness {
			recorded = append(recorded, one.label()+" at "+strings.Join(one.PeerURLs, ","))
		}
	}
	return Todo{
		ID: "addresses-changed", Level: Bad, Title: "The members look for each other at outdated addresses",
		Text: fmt.Sprintf("%s runs at %s, but the cluster has recorded %s. If the others are stopped, start them. If they "+
			"have moved too, as containers do, there are two ways to keep the data. Either start one member at its recorded "+
			"address, which restores the quorum, and run the first command for each of the others. Or stop all members, run "+
			"the second with all their data directories, and follow its output. To prevent this, give each member a DNS name as --host.",
			m.label(), strings.Join(m.facts.MovedTo, ","), and(recorded)),
		Commands: []string{"kvorum member update NAME --peer-urls=NEW-URL", "kvorum recover DIR… --data-dir NEW-DIRECTORY"},
	}, true
}

// SaysMoved reports whether changed addresses explain why members are missing.
func (c *Cluster) SaysMoved() bool {
	return slices.ContainsFunc(c.Todo, func(t Todo) bool { return t.ID == "addresses-changed" })
}
