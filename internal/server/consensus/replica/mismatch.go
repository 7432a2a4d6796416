package replica

import (
	"bytes"
	"math"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// Raft guarantees that a follower keeps what it has acknowledged, and that a leader has every committed entry. A
// message from the leader that contradicts this shows that disks were rolled back:
//
//   - The follower is behind if a heartbeat has a commit index beyond the end of its log, because a leader sends only
//     what the follower has acknowledged. It may have forgotten votes as well.
//   - The follower is ahead if the leader has another entry in place of one that the follower has applied, or a lower
//     commit index than the follower has seen. Then a quorum has lost entries, and raft would append the leader's later
//     ones to a state that they do not follow.
//
// One rule covers both. Such a message is dropped, and the member abstains from elections and from linearizable reads.
// If the messages persist, it must never take part again under its ID: the core ignores all input from then on, and
// Status reports it. A single damaged or forged message does not end a member.

// side is how a member's log contradicts its leader's.
type side uint8

const (
	behind side = iota + 1
	ahead
)

// mismatchTicks is the number of distinct ticks in which contradicting messages must arrive to prove a mismatch.
// checkLog requires more if the member is ahead.
const mismatchTicks = 5

// mismatch accumulates evidence that this member's log contradicts its leader's.
type mismatch struct {
	side   side
	term   uint64 // term of the contradicting messages
	ticks  int    // number of ticks in which one arrived
	tick   uint64 // when the last one arrived
	proven bool
}

// checkLog reports whether a message from a leader agrees with this member's log.
func (c *Core) checkLog(m *pb.Message) bool {
	e, found := &c.mismatch, c.contradiction(m)
	switch {
	case m.GetTerm() < c.term:
		return found != behind // raft's response tells a former leader the term
	case found == 0:
		if e.side == behind && m.GetType() == pb.MsgHeartbeat {
			*e = mismatch{}
		}
	case found != e.side || m.GetTerm() != e.term || (found == ahead && !c.logContradicted()):
		*e = mismatch{side: found, term: m.GetTerm(), ticks: 1, tick: c.tick}
	case c.tick != e.tick:
		e.ticks, e.tick = e.ticks+1, c.tick
		needed := mismatchTicks
		if found == ahead {
			// A crash can lose the term in which an entry was committed. The leader of the term before it may lack
			// that entry, but steps down within two election timeouts.
			needed += 2 * c.o.ElectionTicks
		}
		e.proven = e.ticks >= needed
	}
	return found == 0
}

// contradiction returns how a message from a leader contradicts this member's log, or 0.
func (c *Core) contradiction(m *pb.Message) side {
	switch m.GetType() {
	case pb.MsgHeartbeat:
		if m.GetCommit() > max(c.commit, c.lastIndex) {
			return behind
		}
	case pb.MsgApp:
		if m.GetIndex() < c.applied && len(m.Entries) > 0 {
			e := m.Entries[min(c.applied-m.GetIndex(), uint64(len(m.Entries)))-1]
			if c.replacesApplied(e.GetIndex(), e.GetTerm()) || c.differsFromLog(e) {
				return ahead
			}
		} else if c.replacesApplied(m.GetIndex(), m.GetLogTerm()) {
			return ahead
		}
	case pb.MsgSnap:
		if at := m.GetSnapshot().GetMetadata(); c.replacesApplied(at.GetIndex(), at.GetTerm()) {
			return ahead
		}
	case pb.MsgReadIndexResp:
		if len(m.Entries) != 1 {
			break
		}
		if m.GetIndex() <= c.commit && m.GetTerm() > c.lastTerm { // a read index is an entry of the leader's term
			return ahead
		}
		attempt := c.attemptOf(m.Entries[0].Data)
		if slices.ContainsFunc(c.reads.open, func(r round) bool {
			return r.answeredBy(attempt, m.GetTerm()) && m.GetIndex() < r.commit // C2
		}) {
			return ahead
		}
	}
	return 0
}

// replacesApplied reports whether an entry certainly differs from the one that this member has applied at its index.
// Terms never fall along a log, so the last applied entry suffices, which is in memory.
func (c *Core) replacesApplied(index, term uint64) bool {
	if index == 0 || index > c.applied {
		return false
	}
	last, err := c.o.Storage.Term(c.applied) // fails while a snapshot replaces the log
	conflicts := term > last || (index == c.applied && term != last)
	return err == nil && conflicts
}

// differsFromLog reports whether the log has other data at the index of an applied entry. The terms may be equal,
// because voters that were rolled back use their terms a second time.
func (c *Core) differsFromLog(e *pb.Entry) bool {
	own, err := c.o.Storage.Entries(e.GetIndex(), e.GetIndex()+1, math.MaxUint64)
	if err != nil {
		return c.o.differsFromDropped != nil && c.o.differsFromDropped(e)
	}
	return len(own) == 1 && !bytes.Equal(own[0].Data, e.Data)
}

// logContradicted reports whether a recent message has contradicted this member's log.
func (c *Core) logContradicted() bool {
	return c.mismatch.ticks > 0 && c.tick-c.mismatch.tick < uint64(c.o.ElectionTicks)
}

// checkAcknowledgement reports whether a follower acknowledges an entry that this member has. A leader logs an invalid
// acknowledgement at most once per term.
func (c *Core) checkAcknowledgement(m *pb.Message) bool {
	valid := m.GetReject() || m.GetIndex() <= c.lastIndex
	if !valid && c.lead == c.o.ID && m.GetTerm() == c.term && c.aheadLogged != c.term {
		c.aheadLogged = c.term
		raftLogger{c.o.Logger}.Errorf("member %x is ahead of its leader: it has committed entry %d, but the log ends at "+
			"%d, so the data of a quorum was rolled back", m.GetFrom(), m.GetIndex(), c.lastIndex)
	}
	return valid
}
