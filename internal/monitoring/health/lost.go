package health

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// silentMember returns what to do about a member that does not respond.
func silentMember(c *Cluster, m *Member, quorum bool) Todo {
	t := Todo{ID: "member-down", Level: Warn, Title: m.label() + " does not respond"}
	if !m.LastAnswer.IsZero() {
		t.Title, t.Since = m.label()+" has not responded for", m.LastAnswer
	}
	switch failure := c.tlsFailure(m); {
	case failure != "" && c.hasOwnCA():
		t.ID, t.Text = "member-tls-failed", "It is running, but TLS between the members fails: "+failure+
			". Check the clocks. If it has started without its data, it has bootstrapped a second cluster with another CA: "+
			"stop it. "+c.afterLostDisk(m)
	case failure != "":
		t.ID, t.Text = "member-tls-failed", "It is running, but TLS between the members fails: "+failure+
			". Check the files of --peer-cert-file and --peer-trusted-ca-file on both sides, and the clocks."
	case m.AwaitsSwap:
		t.ID, t.Text = "member-not-swapped", "kvorum has taken over this cluster from etcd, but this member has not been "+
			"swapped. Start kvorum in place of etcd"+m.place()+", with the same flags and data directory."
		if quorum {
			t.Text += fmt.Sprintf(` If that directory was deleted, first run "%s" there, with its --data-dir.`, c.rejoinCommand(m))
		} else {
			t.Text += ` If the cluster was rolled back and etcd serves again, stop kvorum instead, and run "kvorum ` +
				`rollback-to-etcd" with its data directory.`
		}
	case !quorum && !m.Replica:
		t.Text = "Start it again" + m.place() + ". With a quorum, the cluster recovers automatically. " +
			"If it is running, this member is cut off from it, and the others may still work."
	case m.Name == "" && m.LastAnswer.IsZero():
		t.Text = "Start it" + m.place() + ", or remove it."
	default:
		t.Text = "Start it again" + m.place() + ": it catches up automatically. " +
			cmp.Or(c.planned("replace-member", m.ID), c.afterLostDisk(m))
	}
	if m.Name == "" && m.LastAnswer.IsZero() && t.ID == "member-down" {
		t.ID, t.Title = "member-not-started", cmp.Or(m.initialName, "A new member")+" has not started yet"
		switch {
		case quorum:
			t.Commands = []string{"kvorum member remove " + m.ID.String()}
		case c.Voters == 2 && m.Voter && !c.begins():
			t.Text = "The cluster needs it for a quorum, and cannot remove it without one. Start it" + m.place() + ". If it was " +
				"added by mistake and is not running, restart the existing member once with --force-new-cluster, which keeps " +
				"all data and removes all other members. To avoid this outage, add a second member with --learner or --join."
		}
	}
	switch {
	case m.Replica:
		t.Level, t.Text = Soon, "It is a read replica, so the quorum is not affected. "+t.Text
	case quorum:
		t.Page, t.PageTitle = "cluster?replace="+url.QueryEscape(m.label()), "Replace it"
	default:
		t.Level = Bad
	}
	return t
}

// AddFindingsOf adds the findings that only a member without a quorum knows, such as a certificate that it rejects.
// It omits those that follow from the missing quorum alone.
func (c *Cluster) AddFindingsOf(minority *Cluster) {
	fromIsolation := []string{
		"no-quorum", "no-leader", "member-down", "member-not-started", "member-not-swapped", "waiting-for-member",
		"addresses-changed",
	}
	reporter := minority.member(minority.Member)
	for _, t := range minority.Todo {
		same := func(other Todo) bool { return other.ID == t.ID && other.Title == t.Title }
		if t.ID == "" || slices.Contains(fromIsolation, t.ID) || slices.ContainsFunc(c.Todo, same) {
			continue // without an ID, the cause is unknown
		}
		if reporter != nil {
			t.Text += " (Reported by " + reporter.label() + ", which reaches no quorum.)"
		}
		c.Todo = append(c.Todo, t)
	}
}

// afterLostDisk returns the steps that bring back a member whose data are lost. They are the same for every role. Just
// starting it again is not enough: the first member would bootstrap a second cluster, and a join token expires.
func (c *Cluster) afterLostDisk(m *Member) string {
	steps := fmt.Sprintf(`"%s" there, with the --data-dir of its server`, c.rejoinCommand(m))
	if c.hasOwnCA() {
		steps = `"kvorum join-token --rejoin" on another member, and the command that it prints on ` + m.label()
	}
	return fmt.Sprintf(`If its data is lost or was rolled back, first run %s. `+
		`To continue without it, run "kvorum member remove %s".`, steps, m.label())
}

// hasOwnCA reports whether the cluster issues its own certificates.
func (c *Cluster) hasOwnCA() bool {
	return slices.ContainsFunc(c.Members, func(m Member) bool { return m.Machine != nil && m.Machine.OwnCA })
}

// rejoin returns the steps that replace the data of a running member.
func (c *Cluster) rejoin(m *Member) (text string, commands []string) {
	text = fmt.Sprintf("Stop %s, run this command on its machine with the --data-dir of its server, and start it as "+
		"before. Its current data is set aside.", m.label())
	if c.hasOwnCA() {
		text += ` If it has lost its certificates, use the command that "kvorum join-token --rejoin" prints on another member.`
	}
	return text, []string{c.rejoinCommand(m)}
}

func (c *Cluster) rejoinCommand(m *Member) string {
	var urls []string
	for _, other := range c.working() {
		if other.ID != m.ID && !other.Witness && len(other.PeerURLs) > 0 {
			urls = append(urls, other.PeerURLs[0])
		}
	}
	return "kvorum rejoin --join " + cmp.Or(strings.Join(urls, ","), "PEER-URL")
}

// tlsFailure returns the error with which TLS to a member fails, or "".
func (c *Cluster) tlsFailure(to *Member) string {
	for _, m := range c.Members {
		for _, l := range m.links {
			if ID(l.To) == to.ID && IsTLSError(l.Error) {
				return strings.TrimPrefix(l.Error, "peer: ")
			}
		}
	}
	return ""
}

// IsTLSError reports whether the text of a connection error names a failed handshake.
func IsTLSError(text string) bool {
	return strings.Contains(text, "tls: ") || strings.Contains(text, "x509: ")
}
