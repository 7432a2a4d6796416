package replica

import (
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// commitNotices removes the work that raft does when nothing but the commit index has changed, which
// happens once for each isolated write on every member. The append loop is not woken for it, since the log
// does not sync a commit index anyway, and a follower does not repeat its last acknowledgement.
//
// If that acknowledgement was lost, the leader probes again at its next heartbeat. That probe does not
// advance the commit index, so it gets its response.
type commitNotices struct {
	term, vote        uint64      // term and vote of the last hard state
	ackTerm, ackIndex uint64      // term and index of the last acknowledgement
	deferred          *pb.Message // an append with only a commit index
}

// absorb reports whether an append can wait for the next one, or for the next tick.
func (n *commitNotices) absorb(m *pb.Message) bool {
	onlyCommit := m.Term != nil && m.GetTerm() == n.term && m.GetVote() == n.vote && len(m.Entries) == 0 && raft.IsEmptySnap(m.GetSnapshot())
	if onlyCommit && !slices.ContainsFunc(m.Responses, n.isNews) {
		m.Responses, n.deferred = nil, m
		return true
	}
	if d := n.deferred; d != nil && m.Term == nil {
		m.Term, m.Vote, m.Commit = d.Term, d.Vote, d.Commit
	}
	n.deferred = nil
	if m.Term != nil {
		n.term, n.vote = m.GetTerm(), m.GetVote()
	}
	for _, r := range m.Responses {
		if r.GetType() == pb.MsgAppResp && !r.GetReject() {
			n.ackTerm, n.ackIndex = r.GetTerm(), r.GetIndex()
		}
	}
	return false
}

// isNews reports whether a response says more than those of earlier appends in this term.
func (n *commitNotices) isNews(r *pb.Message) bool {
	switch r.GetType() {
	case pb.MsgStorageAppendResp:
		return false
	case pb.MsgAppResp:
		return r.GetReject() || r.GetTerm() != n.ackTerm || r.GetIndex() != n.ackIndex
	}
	return true
}

// tickCommitNotices passes the commit index to the log.
func (c *Core) tickCommitNotices() {
	if m := c.notices.deferred; m != nil {
		c.notices.deferred = nil
		c.startAppend(m)
	}
}
