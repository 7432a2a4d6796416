package replica

import (
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/consensus/successor"
)

// election decides when this member asks for votes, and when and to whom it gives up
// leadership. Nothing else in a Core does. Its parts are:
//
//	election.go  raft's timers, and the first election after a start
//	failover.go  elections soon after a leader has failed
//	witness.go   a voter without data, which leads only when it must
//	handover.go  transfers of leadership, and the choice of the successor
//	stall.go     a leader that steps down because its entries reach no quorum
//
// None of it can break raft's safety: a member may forget its leader, ask for votes, ignore
// a pre-vote and step down at any time.
type election struct {
	c *Core

	startTick  uint64 // when a quorum became reachable for the first election; 0 while it is not
	started    bool   // tickStart has finished, and raft's timers take over
	restTick   uint64 // this member does not ask for votes before this tick
	voteWrites int    // how many appends in flight hold back vote requests

	failover failover
	witness  witness
	handover handover
	stall    stall
	tenures  tenures
}

// tick advances raft's timers and those of the election.
func (e *election) tick() {
	c := e.c
	switch {
	case c.role == raft.StateLeader:
		c.node.Tick()
	case c.o.Witness, e.resting() && c.lead == raft.None:
		// A witness has no election timer, and that of a leader that has just stepped down is paused.
	case c.role == raft.StateCandidate && e.voteWrites > 0:
		// The election timeout runs from when the vote requests are sent.
	case !c.isOnlyVoter():
		c.node.Tick()
	case c.appendsInFlight == 0: // otherwise a new election could replace one whose vote is being written
		c.Campaign() // no other member can win, so there is no reason to wait for a timeout
	}
	if c.role == raft.StateLeader {
		e.tickFollowers()
		e.maybeTransfer()
		e.tickWitness()
	}
	e.tickStall()
	e.tickFailover()
	if c.o.campaignEarly && !e.started {
		e.tickStart()
	}
}

// receive is called before raft processes an acceptable message, and reports whether it should.
func (e *election) receive(m *pb.Message) bool {
	switch m.GetType() {
	case pb.MsgApp, pb.MsgHeartbeat, pb.MsgSnap:
		if m.GetTerm() >= e.c.term {
			e.noteLeader(m)
		}
	case pb.MsgAppResp, pb.MsgHeartbeatResp:
		e.noteFollower(m)
	case pb.MsgPreVote:
		return !e.contestPreVote(m)
	case pb.MsgPreVoteResp:
		return m.GetReject() || !e.hasYielded()
	}
	return true
}

// leaderChanged is called when the term or the known leader has changed.
func (e *election) leaderChanged() {
	c := e.c
	e.stall.termTick = c.tick
	if c.lead == raft.None {
		return
	}
	e.tenures.begin(c.lead, c.tick)
	e.failover.beginLearning(c.tick)
	if c.lead == c.o.ID {
		e.handover.followers, e.handover.commits = map[uint64]*follower{}, successor.Commits{c.commit}
		e.witness.leadTick = c.tick
	}
}

// tickStart starts the first election once a quorum of voters can be reached, instead of
// after an election timeout. Before the first turn, a leader that already exists has time to
// send a heartbeat. If it does not, pre-votes protect it.
func (e *election) tickStart() {
	c := e.c
	switch {
	case c.lead != raft.None || !slices.Contains(c.members.GetVoters(), c.o.ID):
		e.started = true
		return
	case !quorumConnected(c.members.GetVoters(), c.o.ID, c.o.connected):
		e.startTick = 0
		return
	case e.startTick == 0:
		e.startTick = c.tick
	}
	delay := uint64(1) // ticks in which a heartbeat would arrive
	if c.o.NoPreVote {
		delay = 3
	}
	if waited := c.tick - e.startTick; waited > e.timeout() {
		e.started = true
	} else if (c.o.campaignFirst && !c.o.NoPreVote) || e.mayCampaign(waited, delay, raft.None) {
		e.askForVotes()
	}
}

// mayCampaign reports whether this member may ask for votes after waiting for some ticks. From
// delay on, the voters except one take turns in the order of their IDs, so that they do not split
// the votes.
func (e *election) mayCampaign(waited, delay, except uint64) bool {
	voters, turn := e.c.members.GetVoters(), uint64(0)
	for _, id := range voters {
		if id < e.c.o.ID && id != except {
			turn++
		}
	}
	return waited >= delay && (waited-delay)%uint64(2*len(voters)) == 2*turn
}

// askForVotes starts an election, if this member should lead.
func (e *election) askForVotes() {
	c := e.c
	if c.isVoter() && !c.o.Witness && !e.resting() && c.node.BasicStatus().RaftState != raft.StateCandidate { // the votes may be on their way
		e.failover.yielded = false
		_ = c.node.Campaign()
	}
}

// stepDown makes this leader a follower in the next term, and keeps it from asking for votes for some
// election timeouts. Raft has no call for that, but steps down for any message of a later term.
func (e *election) stepDown(restTimeouts uint64) {
	c := e.c
	e.restTick = c.tick + restTimeouts*e.timeout()
	for _, id := range c.members.GetVoters() {
		if id != c.o.ID {
			_ = c.node.Step(&pb.Message{
				Type: pb.MsgHeartbeatResp.Enum(), From: &id, To: &c.o.ID, Term: new(c.node.BasicStatus().GetTerm() + 1),
			})
			return
		}
	}
}

func (e *election) resting() bool { return e.c.tick < e.restTick }

// timeout returns the election timeout in ticks.
func (e *election) timeout() uint64 { return uint64(e.c.o.ElectionTicks) }

// quorumConnected reports whether a member can reach a quorum of the voters.
func quorumConnected(voters []uint64, self uint64, connected func(id uint64) bool) bool {
	n := 0
	for _, id := range voters {
		if id == self || connected(id) {
			n++
		}
	}
	return n > len(voters)/2
}
