package health

import "strings"

// aboutReplicas returns a sentence about the read replicas that respond, or "" if there are none.
func (c *Cluster) aboutReplicas() string {
	var names []string
	for _, m := range c.Members {
		if m.Replica && m.Answers {
			names = append(names, m.label())
		}
	}
	if len(names) == 0 {
		return ""
	}
	return list(names, "is a read replica and has no vote.", "are read replicas and have no vote.")
}

// isolatedReplica reports whether the reporting member is a read replica that reaches no voter. It then knows nothing
// about the cluster, which may well be healthy.
func (c *Cluster) isolatedReplica() bool {
	own := c.member(c.Member)
	return own != nil && own.Replica && c.Answering == 0
}

// aboutIsolatedReplica returns the verdict and the only finding of an isolated replica.
func aboutIsolatedReplica(c *Cluster) (Verdict, []Todo) {
	const id = "replica-isolated"
	title := "The read replica " + c.member(c.Member).label() + " reaches no voter"
	verdict := Verdict{ID: id, Level: Bad, Short: "replica isolated", Title: title + ".",
		Text: "The cluster may still work. This replica rejects all requests after --replica-max-staleness."}
	text := `Run "kvorum doctor" against a voter. If it is healthy, check the network between the peer ports.`
	for _, l := range c.member(c.Member).links {
		if strings.Contains(l.Error, "cluster ID mismatch") || strings.Contains(l.Error, "history ID mismatch") {
			text = "Another cluster responds at the address of a voter, as it does after a restore. " +
				`Stop this replica. On a voter, "kvorum join-token --rejoin" prints the command that adds it again.`
		}
	}
	return verdict, []Todo{{ID: id, Level: Bad, Title: title, Text: text, Commands: []string{}}}
}
