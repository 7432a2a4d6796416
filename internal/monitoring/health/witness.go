package health

import "fmt"

// compareWithWitness finds the members that a witness cannot bring up to date: its log goes back only so far.
func (c *Cluster) compareWithWitness() {
	for _, w := range c.Members {
		if !w.Witness || w.logFrom == 0 {
			continue
		}
		for i := range c.Members {
			m := &c.Members[i]
			m.BehindWitness = m.Voter && !m.Witness && m.log != nil && *m.log+1 < w.logFrom
		}
	}
}

// awaited returns the members without which a quorum has no leader: the others that run have missed more than the witness
// keeps. It returns nil if the cluster waits for none.
func (c *Cluster) awaited() (silent, behind []string) {
	if c.Leader != 0 || c.Answering < c.Needed {
		return nil, nil
	}
	for _, m := range c.Members {
		switch {
		case !m.Voter || m.Witness:
		case !m.Answers:
			silent = append(silent, m.label())
		case m.BehindWitness:
			behind = append(behind, m.label())
		default:
			return nil, nil
		}
	}
	if len(behind) == 0 {
		return nil, nil
	}
	return silent, behind
}

// aboutWitness returns what a witness cannot do for members that are behind.
func aboutWitness(c *Cluster) (all []Todo) {
	if silent, behind := c.awaited(); len(silent) > 0 {
		return []Todo{{
			ID: "waiting-for-member", Level: Bad, Title: fmt.Sprintf("Only %s the newest changes", list(silent, "has", "have")),
			Text: fmt.Sprintf("Start %s again: the cluster recovers automatically. Only if that data is permanently lost, continue with the older data of %s.",
				them(silent), and(behind)),
			Commands: []string{"kvorum recover DIR…"},
		}}
	}
	for _, m := range c.Members {
		if m.BehindWitness {
			all = append(all, Todo{
				ID: "behind-witness", Level: Warn, Title: m.label() + " has missed more than the witness keeps",
				Text: fmt.Sprintf("Start %s while the other members run: it gets its data from them. If they fail first, writes wait until one of them is back. Nothing is lost.", m.label()),
			})
		}
	}
	return all
}

// aboutVotes says what a witness means for a healthy cluster, or returns "" if there is none.
func (c *Cluster) aboutVotes() string {
	var witness string
	var withData []string
	for _, m := range c.Members {
		switch {
		case m.Witness && m.Voter:
			witness = m.label()
		case m.Voter:
			withData = append(withData, m.label())
		}
	}
	switch {
	case witness == "":
		return ""
	case len(withData) == 1:
		return fmt.Sprintf("Only %s has the data: %s is a witness. With another member, the cluster survives the loss of one.", withData[0], witness)
	}
	return witness + " is a witness: it votes but stores no data."
}
