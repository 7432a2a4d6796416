package health

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"
)

// This file is the one definition of a working member: it responds, its log advances, and it agrees with the leader
// on who leads, who the members are, and which lineage they share. Missing facts count in a member's favor, because a
// busy member may report late.

// Problem is why a member that responds does not work. It is also the ID of the finding.
type Problem string

const (
	Diverged   Problem = "member-diverged"     // it has another leader, member list or history
	Leaderless Problem = "member-leaderless"   // it does not follow the leader
	CatchingUp Problem = "member-catching-up"  // it is receiving a snapshot, or entries that it missed while down
	LogStalled Problem = "member-log-stalled"  // it does not store the leader's entries
	Blocked    Problem = "member-blocked"      // see Stall
	OutOfSpace Problem = "member-out-of-space" // see Facts.DiskMissing
)

// Works reports whether the cluster can rely on a member.
func (m *Member) Works() bool { return m.Answers && m.Problem == "" }

// progress returns the progress of a member, or nil if it is unknown.
func (m *Member) progress() *Progress {
	if m == nil || m.facts == nil {
		return nil
	}
	return m.facts.Progress
}

func (c *Cluster) member(id ID) *Member {
	if i := slices.IndexFunc(c.Members, func(m Member) bool { return m.ID == id }); i >= 0 {
		return &c.Members[i]
	}
	return nil
}

// leaderOfOthers returns the leader that a quorum follows while the reporting member has none, or 0.
func (c *Cluster) leaderOfOthers() ID {
	if own := c.member(c.Member).progress(); own == nil || !own.leaderless() {
		return 0
	}
	for _, candidate := range c.Members {
		votes := 1 // its own
		for _, m := range c.Members {
			if p := m.progress(); p != nil && m.Voter && m.ID != candidate.ID && ID(p.Leader) == candidate.ID {
				votes++
			}
		}
		if candidate.Answers && votes >= max(2, c.Needed) {
			return candidate.ID
		}
	}
	return 0
}

func (p *Progress) leaderless() bool {
	return p.Leader == 0 && (p.Starting || p.LeaderFor >= agreementTime)
}

// findProblems sets the problem of each member that responds.
func (c *Cluster) findProblems() {
	var leader *Facts // nil unless it reports its progress as the leader
	if m := c.member(c.Leader); m.progress() != nil && ID(m.progress().Leader) == c.Leader {
		leader = m.facts
	}
	for i := range c.Members {
		switch m := &c.Members[i]; {
		case !m.Answers:
		case m.facts != nil && m.facts.DiskMissing > 0: // This may be why there is no leader.
			m.Problem, m.reason = OutOfSpace, "is out of disk space"
		case c.Leader != 0:
			m.Problem, m.reason = c.problemOf(m, leader)
		}
	}
}

// problemOf returns the problem of a member, and the rest of a sentence about it.
func (c *Cluster) problemOf(m *Member, leader *Facts) (_ Problem, reason string) {
	own := m.progress()
	if reason := c.divergence(m, leader); reason != "" {
		return Diverged, reason
	}
	if leader != nil && m.ID != c.Leader {
		// Both numbers count: the leader's does not fall when a member loses entries that it has acknowledged.
		position := leader.Logs[uint64(m.ID)]
		if m.facts != nil {
			position = min(position, m.facts.Committed)
		}
		switch p := leader.Progress; {
		case own != nil && own.leaderless():
		case slices.Contains(p.Snapshots, uint64(m.ID)):
			return CatchingUp, "is catching up from a snapshot"
		case position < p.Settled && slices.Contains(p.Idle, uint64(m.ID)):
			if m.facts != nil && m.facts.Restoring {
				return CatchingUp, "is catching up from a snapshot"
			}
			if c.settling(m, c.member(c.Leader)) { // Idle includes the time for which it was down.
				return CatchingUp, "is catching up"
			}
			return LogStalled, "does not store new entries"
		}
	}
	switch {
	case m.rejects, own != nil && own.leaderless():
		return Leaderless, "does not follow the leader"
	case own == nil:
	case own.Stall != "" && m.facts.Restoring:
		return CatchingUp, "is catching up from a snapshot"
	case own.Stall == StallApply:
		return Blocked, "does not apply committed entries"
	case own.Stall != "":
		return Blocked, "cannot commit writes"
	}
	return "", ""
}

// divergence returns how a member disagrees with the leader, or "".
func (c *Cluster) divergence(m *Member, leader *Facts) string {
	own := m.progress()
	switch {
	case leader == nil || m.ID == c.Leader:
	case m.rejects && slices.Contains(leader.Progress.Idle, uint64(m.ID)) &&
		!slices.Contains(leader.Progress.Snapshots, uint64(m.ID)):
		return "does not recognize the other members"
	case own == nil:
	case m.facts.History.Differs(leader.History):
		return "has the data of another cluster"
	case m.unsettled(c.member(c.Leader)), c.member(c.Leader).unsettled(m):
		// After a pause, either of them may not have learned of an election or a membership change yet.
	case own.Leader != 0 && ID(own.Leader) != c.Leader &&
		min(own.LeaderFor, leader.Progress.LeaderFor) >= agreementTime:
		if ID(own.Leader) == m.ID {
			return "is a second leader"
		}
		return "follows another leader"
	case own.Members != "" && leader.Progress.Members != "" && own.Members != leader.Progress.Members &&
		own.Applied >= leader.Progress.Settled: // otherwise it may only be behind
		return "has a different member list"
	}
	return ""
}

// working returns the voters that work.
func (c *Cluster) working() (voters []*Member) {
	for i := range c.Members {
		if m := &c.Members[i]; m.Voter && m.Works() {
			voters = append(voters, m)
		}
	}
	return voters
}

// apart reports whether two members have no connection to each other. The report of one is enough: if it is the
// reporting member, it cannot ask the other.
func apart(a, b *Member) bool {
	known := func(m *Member) bool { return m.facts != nil && len(m.facts.Reaches) > 0 }
	return a != b && (known(a) || known(b)) && !a.reaches(b) && !b.reaches(a)
}

// reaches reports whether m says that it is connected to another member.
func (m *Member) reaches(other *Member) bool {
	return m.facts != nil && slices.Contains(m.facts.Reaches, uint64(other.ID))
}

// votersMax limits the search of tolerance, whose cost doubles with each voter.
const votersMax = 16

// tolerance returns how many more voters the cluster can lose, whichever they are: one of the rest must be able to
// lead, and be connected to a quorum. It is negative if too few voters work now.
func (c *Cluster) tolerance() int {
	voters := c.working()
	spare := len(voters) - c.Needed
	if spare <= 0 || len(voters) > votersMax {
		return spare
	}
	connected, complete := make([]uint, len(voters)), true // sets of voters, by index
	for i, a := range voters {
		for j, b := range voters {
			if apart(a, b) {
				complete = false
			} else {
				connected[i] |= 1 << j
			}
		}
	}
	if complete {
		return spare
	}
	for lost := uint(1); lost < 1<<len(voters); lost++ {
		survives := false
		for i, m := range voters {
			survives = survives || (lost&(1<<i) == 0 && !m.Witness && bits.OnesCount(connected[i]&^lost) >= c.Needed)
		}
		if !survives {
			spare = min(spare, bits.OnesCount(lost)-1)
		}
	}
	return spare
}

// brokenLink returns two working voters that have no connection to each other, or nil.
func (c *Cluster) brokenLink() (a, b *Member) {
	voters := c.working()
	for _, a := range voters {
		for _, b := range voters {
			if apart(a, b) {
				return a, b
			}
		}
	}
	return nil, nil
}

// troubled returns a clause for each voter with a problem, such as "m3 does not store new entries".
func (c *Cluster) troubled() (clauses []string) {
	for _, m := range c.Members {
		if m.Voter && m.Problem != "" {
			clauses = append(clauses, m.label()+" "+m.reason)
		}
	}
	return clauses
}

// leaderlessForLong reports whether the reporting member has had no leader for longer than elections take.
func (c *Cluster) leaderlessForLong() bool {
	own := c.member(c.Member).progress()
	return c.Leader == 0 && own != nil && own.Leader == 0 && own.LeaderFor >= stallTime
}

// leadersFail reports whether one leader after another steps down because it cannot commit. Each of them looks healthy
// for a moment. It ends when a leader has lasted long enough for any other stall to show.
func (c *Cluster) leadersFail() bool {
	failed, othersWait := 0, false
	for _, m := range c.Members {
		if p := m.progress(); p != nil && !m.Replica {
			failed += p.FailedTerms
			othersWait = othersWait || (p.Stalling && p.FailedTerms == 0)
		}
	}
	if failed == 0 || (failed == 1 && !othersWait) { // the election has helped
		return false
	}
	leader := c.member(c.Leader).progress()
	return leader == nil || ID(leader.Leader) != c.Leader || leader.LeaderFor < 2*stallTime
}

const largePackets = "A link that drops large packets, for example because of a wrong MTU, still passes heartbeats."

// aboutProgress returns what to do about members that respond but do not work.
func aboutProgress(c *Cluster) (all []Todo) {
	if awaited, _ := c.awaited(); c.leaderlessForLong() && c.Answering >= c.Needed && len(awaited) == 0 {
		all = append(all, Todo{
			ID: "no-leader", Level: Bad, Title: "The members do not elect a leader",
			Text: "A quorum responds, but no election succeeds. Check the network between the members, their disks, " +
				"and their logs.",
		})
	}
	if c.leadersFail() {
		all = append(all, Todo{
			ID: "leaders-step-down", Level: Bad, Title: "One leader after another fails to commit",
			Text: "Their logs name the links. Check the network between the members, and their disks. " + largePackets,
		})
	}
	for _, m := range c.Members {
		if m.Problem == "" || (!m.Voter && m.Problem == CatchingUp) {
			continue
		}
		t := Todo{ID: string(m.Problem), Level: Warn, Title: m.label() + " " + m.reason}
		t.Text, t.Commands = c.remedy(&m)
		switch {
		case m.Problem == Diverged, m.ID == c.Leader, m.Voter && c.tolerance() < 0:
			t.Level = Bad
		case !m.Voter:
			t.Level = Soon
		}
		all = append(all, t)
	}
	// aboutLinks says more once an attempt to reconnect has failed.
	explained := slices.ContainsFunc(failingLinks(c), func(f failingLink) bool { return len(f.apart) > 0 })
	if a, b := c.brokenLink(); a != nil && !explained {
		t := Todo{
			ID: "link-down", Level: Warn, Title: fmt.Sprintf("%s and %s are not connected", a.label(), b.label()),
			Text: "They cannot vote for each other. " +
				cmp.Or(a.LoopbackAdvice(), b.LoopbackAdvice(), "Check the network and the firewalls between their peer ports."),
		}
		if c.settling(a, b) {
			t.Text = SettlingAdvice
		}
		all = append(all, t)
	}
	return all
}

func (c *Cluster) remedy(m *Member) (text string, commands []string) {
	leader := c.member(c.Leader)
	switch {
	case m.Problem == OutOfSpace:
		text = fmt.Sprintf("Free at least %d MiB on its disk, or enlarge the disk. The member then resumes automatically.",
			(m.facts.DiskMissing+1<<20-1)>>20)
	case m.Problem == Diverged:
		text, commands = c.rejoin(m)
		return fmt.Sprintf("It does not belong to the cluster that %s leads. It was probably started with an empty or "+
			"foreign data directory. %s", leader.label(), text), commands
	case m.Problem == LogStalled && m.facts != nil && m.facts.Committed < leader.facts.Logs[uint64(m.ID)]:
		text, commands = c.rejoin(m)
		return "It lacks entries that it has acknowledged: its data directory may be an old copy. " + text, commands
	case m.Problem == LogStalled:
		text = fmt.Sprintf("Check its disk, its log, and the network from %s. %s", leader.label(), largePackets)
	case m.Problem == Leaderless && c.settling(m, leader):
		text = SettlingAdvice
	case m.Problem == Leaderless:
		text = fmt.Sprintf("It accepts no heartbeats from %s. If it has not just started, check the network between "+
			"them, and its log.", leader.label())
	case m.Problem == CatchingUp:
		text = "It counts again when the transfer is complete. Do not stop another member until then."
	case m.progress().Stall == StallApply:
		text = "It is executing a very large request, or its disk hangs. Check its disk and its log."
	case m.ID == c.Leader:
		text = "It leads, but no quorum has stored its latest entries. Check the disks, and the network from it to " +
			"the other members. " + largePackets
	default:
		text = fmt.Sprintf("Writes that clients send to it wait. Check the network from it to %s. %s",
			leader.label(), largePackets)
	}
	return text, nil
}
