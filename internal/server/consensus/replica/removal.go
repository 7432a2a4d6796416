package replica

import (
	pb "go.etcd.io/raft/v3/raftpb"
)

// findRemoval looks for this member's removal among the entries that may not be
// committed yet.
func (c *Core) findRemoval() error {
	for next := c.commit + 1; next <= c.lastIndex; {
		entries, err := c.o.Storage.Entries(next, c.lastIndex+1, c.o.MessageBytes)
		if err != nil {
			return err
		}
		c.noteConfChanges(entries)
		next += uint64(len(entries))
	}
	return nil
}

// noteConfChanges finds membership changes among entries that are appended, and
// notes which one removes this member. It returns the index of the last change,
// or 0.
func (c *Core) noteConfChanges(entries []*pb.Entry) (last uint64) {
	if entries[0].GetIndex() <= c.removalIndex {
		c.removalIndex = 0 // overwritten by a later leader
	}
	for _, e := range entries {
		if e.GetType() == pb.EntryNormal {
			continue
		}
		last = e.GetIndex()
		change, err := decodeChange(e)
		if err == nil && removes(change, c.o.ID) {
			c.removalIndex = last
		}
	}
	return last
}

// mustGrantVote reports whether this member, which was removed, must vote for a
// candidate although its own log may be longer.
//
// A leader that removes itself may crash with entries that no other member has.
// The others do not know yet that the removal is committed, so they still count
// its vote. By raft's rule it refuses them, because its log is longer than theirs,
// but it can no longer lead itself. If they need its vote, no leader is ever
// elected.
//
// A removed member therefore compares the candidate's log with the committed
// part of its own. This loses no committed entry if an odd number of voters
// remains: the candidate counts one voter more, an even number, so any two of its
// majorities share at least two members. One of these was not removed, and
// compares whole logs. If an even number remains, the vote is never needed: a
// majority is as large with it as without it.
func (c *Core) mustGrantVote(m *pb.Message) bool {
	if c.isMember(c.o.ID) || len(c.members.GetVoters())%2 == 0 || len(c.members.GetVotersOutgoing()) > 0 {
		return false
	}
	term, err := c.o.Storage.Term(c.commit)
	hasCommittedEntries := m.GetLogTerm() > term || (m.GetLogTerm() == term && m.GetIndex() >= c.commit)
	return err == nil && hasCommittedEntries
}
