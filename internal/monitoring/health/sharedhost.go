package health

// aboutSharedHost returns a finding if the failure of one host would take several voters, and with them the quorum.
func aboutSharedHost(c *Cluster) []Todo {
	voters, fullest := map[string][]string{}, ""
	for _, m := range c.Members {
		if !m.Voter || m.Machine == nil || m.Machine.Kernel == "" {
			continue
		}
		kernel := m.Machine.Kernel
		voters[kernel] = append(voters[kernel], m.label())
		if len(voters[kernel]) > len(voters[fullest]) {
			fullest = kernel
		}
	}
	sharing := voters[fullest]
	if len(sharing) < 2 || c.Voters-len(sharing) >= c.Needed {
		return nil
	}
	return []Todo{{
		ID: "shared-host", Level: Hint, Title: and(sharing) + " run on the same host",
		Text: "If that host fails, the cluster loses its quorum. Move the members to separate hosts, one at a time.",
		Page: "cluster", PageTitle: "Show the members",
	}}
}
