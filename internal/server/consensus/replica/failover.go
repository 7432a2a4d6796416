package replica

import (
	"cmp"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// failover elects a new leader soon after the old one has failed, without waiting
// for an election timeout. A follower that has reason to believe that its leader
// has failed forgets it and asks the others for pre-votes. They refuse while they
// follow the leader themselves, so it takes a quorum that has forgotten the leader
// to elect another one. A single follower that is wrong changes nothing: the next
// heartbeat makes it follow again.
//
// There are two reasons. One is a fact: the leader's process has ended
// (Core.ProcessEnded). The other is a suspicion: the leader has been silent for
// much longer than usual in the last minutes (suspicionTimeout).
type failover struct {
	// The last message from a leader.
	from, term uint64
	tick       uint64 // when it arrived

	// The longest silences between two messages of one leader in the current window and the one before.
	longest, before silences
	learnTick       uint64 // when the first leader became known; 0: none has
	windowTick      uint64 // when the current window began

	// The current attempt to elect a new leader.
	lost      uint64 // the leader that was forgotten; 0: there is no attempt
	lostTick  uint64 // when it was forgotten
	contested bool   // contestPreVote has responded to a pre-vote
	yielded   bool   // a member that outranks this one has this member's pre-vote
}

// silences holds the two longest gaps between a leader's messages, in ticks, the longest first.
type silences [2]uint64

func (s *silences) add(ticks uint64) {
	s[1] = max(s[1], min(s[0], ticks))
	s[0] = max(s[0], ticks)
}

const (
	// windowTicks is the minimum time for which a silence is remembered: ten minutes by default.
	windowTicks = 6000

	// learnTicks is how long leaders are observed before their silence means anything.
	learnTicks = 50

	// suspicionMin is the shortest silence that can be suspicious, in heartbeat intervals.
	// It is 300 to 400 ms by default.
	suspicionMin = 4
)

func (f *failover) beginLearning(now uint64) {
	if f.learnTick == 0 {
		f.learnTick, f.windowTick = now, now
	}
}

// noteLeader records a message from a leader.
func (e *election) noteLeader(m *pb.Message) {
	f, now := &e.failover, e.c.tick
	if m.GetFrom() == f.from && m.GetTerm() == f.term {
		f.longest.add(now - f.tick)
	}
	if now-f.windowTick >= windowTicks {
		f.longest, f.before, f.windowTick = silences{}, f.longest, now
	}
	f.from, f.term, f.tick = m.GetFrom(), m.GetTerm(), now
}

// suspicionTimeout returns how long a leader may be silent before this member suspects
// that it has failed, in ticks: twice the second longest silence after which a leader has
// continued. A single long silence is an outage; two are how this network behaves. What delays all
// heartbeats alike, such as distance, does not matter; what delays some of them, such as lost packets
// and busy processors, does. A pause of this member does not count, because no ticks pass in it.
func (e *election) suspicionTimeout() uint64 {
	c, f := e.c, &e.failover
	if c.o.NoSuspicion || f.learnTick == 0 || c.tick-f.learnTick < learnTicks {
		return e.timeout()
	}
	all := f.longest
	for _, ticks := range f.before {
		all.add(ticks)
	}
	heartbeat := uint64(c.o.HeartbeatTicks)
	return min(e.timeout(), max(suspicionMin*heartbeat, 2*all[1]+heartbeat))
}

// silent reports whether a follower has not responded to this leader for at least suspicionTimeout.
func (e *election) silent(id uint64) bool {
	heard := e.stall.termTick
	if f := e.handover.followers[id]; f != nil {
		heard = max(heard, f.heardTick)
	}
	return e.c.tick-heard >= e.suspicionTimeout()
}

// CutOff reports whether this member knows no leader, or leads while a quorum is silent. In the second case raft
// takes up to two election timeouts to step down.
func (s *Status) CutOff() bool {
	if s.Role != Leader {
		return s.Leader == raft.None
	}
	return !quorumConnected(s.Voters, s.ID, func(id uint64) bool {
		return !slices.ContainsFunc(s.Progress, func(p Progress) bool { return p.ID == id && p.Silent })
	})
}

// ProcessEnded reports that the process of a member has ended. If this is wrong, or
// if the member was started again since, nothing is lost but a few messages.
func (c *Core) ProcessEnded(id uint64) {
	if c.node.BasicStatus().Lead == id {
		c.election.forgetLeader()
	}
}

// forgetLeader forgets the leader and asks for pre-votes. Without pre-votes, an
// election would depose a leader that still works, so raft's timeout decides then.
func (e *election) forgetLeader() {
	c, f := e.c, &e.failover
	status := c.node.BasicStatus()
	if c.o.NoPreVote || status.RaftState != raft.StateFollower || status.Lead == raft.None {
		return
	}
	f.lost, f.lostTick, f.contested, f.yielded = status.Lead, c.tick, false, false
	_ = c.node.ForgetLeader()
	e.askForVotes()
}

// tickFailover suspects a silent leader, and repeats an attempt that has failed, for
// example because the other members forgot the leader later than this one.
func (e *election) tickFailover() {
	c, f := e.c, &e.failover
	switch {
	case c.lead != raft.None:
		f.lost = 0
		if c.role == raft.StateFollower && f.from == c.lead && c.tick-f.tick >= e.suspicionTimeout() {
			e.forgetLeader()
		}
	case f.lost == 0 || !c.isVoter() || c.tick-f.lostTick > e.timeout():
		f.lost = 0 // raft's own timeouts take over
	case e.mayCampaign(c.tick-f.lostTick, 2, f.lost):
		e.askForVotes()
	}
}

// contestPreVote asks for votes instead of responding to a pre-vote, if this member should win,
// and reports whether it has.
//
// All followers notice the end of a process in the same moment. If they all
// granted each other's pre-votes, all would become candidates, and the votes could
// be split. So one of two members outranks the other: the one with the longer log,
// or else the lower id. It contests once: if it cannot reach the others, it must not
// keep them from electing a leader.
func (e *election) contestPreVote(m *pb.Message) bool {
	c, f := e.c, &e.failover
	if f.lost == 0 || c.node.BasicStatus().Lead != raft.None || c.o.Witness || e.resting() {
		return false // a witness answers first: see stepWitness
	}
	if cmp.Or(c.compareLog(m), cmp.Compare(c.o.ID, m.GetFrom())) > 0 {
		f.yielded = true
		return false
	}
	if f.contested || f.yielded || !c.isVoter() {
		return false
	}
	f.contested = true
	e.askForVotes()
	return true
}

// hasYielded reports whether pre-votes for this member come too late: it has granted
// its own to a member that outranks it.
func (e *election) hasYielded() bool { return e.failover.lost != 0 && e.failover.yielded }

// compareLog compares the log of a member that asks for votes with this member's.
func (c *Core) compareLog(m *pb.Message) int {
	return cmp.Or(cmp.Compare(m.GetLogTerm(), c.lastTerm), cmp.Compare(m.GetIndex(), c.lastIndex))
}
