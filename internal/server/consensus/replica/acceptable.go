package replica

import (
	"encoding/binary"
	"math"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/confchange"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// Raft trusts the messages of other members: one that no correct member sends can
// make it panic, at once or when a later message arrives. Such messages are dropped
// before raft sees them. A faulty member can still do what raft allows: start
// elections, and lead if it wins one.

// termsAhead is how far the term of a message may be ahead of this member's. A
// cluster never comes near it, because each election adds one. A term at the end of
// the range would make the next election impossible.
const termsAhead = 1 << 32

// acceptable reports whether a correct member may have sent m.
func (c *Core) acceptable(m *pb.Message) bool {
	if c.mismatch.proven || m.GetFrom() == raft.None || m.GetFrom() == c.o.ID || m.GetTo() != c.o.ID {
		return false
	}
	if m.GetType() == pb.MsgProp || m.GetType() == pb.MsgReadIndex {
		wellFormed := m.GetTerm() == 0 && len(m.Entries) == 1
		return wellFormed && c.isMember(m.GetFrom()) && (m.GetType() == pb.MsgReadIndex || c.checkProposal(m))
	}
	if m.GetTerm() == 0 || (m.GetTerm() > c.term && m.GetTerm()-c.term > termsAhead) {
		return false
	}
	switch m.GetType() {
	case pb.MsgApp:
		return c.mayLead(m) && consecutive(m) && c.canAppend(m.Entries) && c.checkLog(m)
	case pb.MsgHeartbeat:
		if m.GetCommit() > c.commit {
			c.drain() // an append just before may have shortened the log
		}
		return c.mayLead(m) && c.checkLog(m)
	case pb.MsgSnap:
		return c.mayLead(m) && restorable(m) && c.checkLog(m)
	case pb.MsgVote, pb.MsgPreVote:
		return !c.logContradicted() && (c.isMember(m.GetFrom()) || !c.leaderActive())
	case pb.MsgAppResp:
		return c.checkAcknowledgement(m)
	case pb.MsgHeartbeatResp:
		confirmsSentRead := len(m.Context) == 8 && binary.LittleEndian.Uint64(m.Context) <= c.heartbeatRead
		return m.GetTerm() != c.term || len(m.Context) == 0 || confirmsSentRead
	case pb.MsgTimeoutNow:
		return m.GetFrom() == c.node.BasicStatus().Lead
	case pb.MsgReadIndexResp:
		return m.GetFrom() == c.node.BasicStatus().Lead && c.checkLog(m) && !c.logContradicted()
	case pb.MsgVoteResp, pb.MsgPreVoteResp:
		return !c.logContradicted()
	}
	return false
}

// mayLead reports whether the sender of m can be the leader of m's term, of which
// there is only one. A sender that is not a member here may have joined while this
// member was down; it is accepted unless this member has an active leader.
//
// Voters that were rolled back may elect a second leader in a term. A voter forgets a
// silent leader, and checkLog then examines the new one. A learner never forgets it.
func (c *Core) mayLead(m *pb.Message) bool {
	secondLeader := m.GetTerm() == c.term && c.lead != raft.None && c.lead != m.GetFrom()
	if secondLeader && (c.isVoter() || c.leaderActive()) {
		return false
	}
	return c.isMember(m.GetFrom()) || c.lead == m.GetFrom() || !c.leaderActive()
}

// leaderActive reports whether this member leads or has received a message from the
// leader within an election timeout.
func (c *Core) leaderActive() bool {
	return c.role == raft.StateLeader || (c.lead != raft.None && c.tick-c.election.failover.tick < uint64(c.o.ElectionTicks))
}

// consecutive reports whether the entries of m follow each other and the entry that
// m names as the one before them.
func consecutive(m *pb.Message) bool {
	term := m.GetLogTerm()
	for i, e := range m.Entries {
		if e.GetIndex() != m.GetIndex()+1+uint64(i) || e.GetTerm() < term {
			return false
		}
		term = e.GetTerm()
	}
	return term <= m.GetTerm()
}

// restorable reports whether the snapshot of m has a valid index, term and
// membership.
func restorable(m *pb.Message) bool {
	at := m.GetSnapshot().GetMetadata()
	if at.GetIndex() == 0 || at.GetIndex() > math.MaxInt64 || at.GetTerm() == 0 || at.GetTerm() > m.GetTerm() || at.GetConfState() == nil {
		return false
	}
	t := tracker.MakeProgressTracker(1, 0)
	config, progress, err := confchange.Restore(confchange.Changer{Tracker: t}, at.GetConfState())
	t.Config, t.Progress = config, progress
	return err == nil && at.GetConfState().Equivalent(t.ConfState()) == nil
}

// checkProposal reports whether the entry proposed by another member is one that
// Propose or Configure can have made there.
func (c *Core) checkProposal(m *pb.Message) bool {
	e := m.Entries[0]
	id, commands, change, err := decodeEntry(e, c.commands[:0])
	c.commands = commands
	defer clear(commands)
	switch {
	case err != nil:
	case id.Origin != m.GetFrom(), len(commands) == 0, change != nil && len(commands) != 1:
		err = errFrame
	case !c.allSupported(commands):
		err = errUnsupported
	}
	if err != nil {
		raftLogger{c.o.Logger}.Debugf("member %x proposes an entry that cannot be applied: %v", m.GetFrom(), err)
	}
	return err == nil
}

// canAppend reports whether entries can be appended to this member's log. An
// entry that cannot be decoded changes nothing when it is applied, and an old log
// may contain one, so it is accepted. Its type must fit in the one byte that the
// log has for it.
func (c *Core) canAppend(entries []*pb.Entry) bool {
	for _, e := range entries {
		_, commands, _, err := decodeEntry(e, c.commands[:0])
		c.commands = commands
		storableUndecoded := err != nil && uint32(e.GetType()) <= math.MaxUint8
		supported := err == nil && c.allSupported(commands)
		ok := storableUndecoded || supported
		clear(commands)
		if ok {
			continue
		}
		if !c.unsupportedLogged {
			c.unsupportedLogged = true // log only once, since the leader resends the entry
			raftLogger{c.o.Logger}.Errorf("entry %d: %v", e.GetIndex(), errUnsupported)
		}
		return false
	}
	return true
}

func (c *Core) allSupported(commands [][]byte) bool {
	return !slices.ContainsFunc(commands, func(command []byte) bool { return !c.o.Supported(command) })
}
