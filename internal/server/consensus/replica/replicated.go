package replica

import (
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// Any member may become the leader, so each keeps entries in memory for followers that are behind. It need not keep
// those that every member has acknowledged. Only the leader knows which these are, and tells the others in the field
// Index of its heartbeats.
//
// A member that joins later starts with a snapshot, which is newer than any index that was computed without it. A wrong
// index costs a snapshot at worst, because only applied entries leave memory.

// tickReplicated updates c.replicated if this member leads.
func (c *Core) tickReplicated() {
	if c.role != raft.StateLeader {
		return
	}
	c.replicated = c.commit
	c.node.WithProgress(func(_ uint64, _ raft.ProgressType, p tracker.Progress) {
		c.replicated = min(c.replicated, p.Match)
	})
}

// sendReplicated adds c.replicated to an outgoing heartbeat.
func (c *Core) sendReplicated(m *pb.Message) {
	if m.GetType() == pb.MsgHeartbeat {
		m.Index = new(c.replicated)
	}
}

// receiveReplicated takes c.replicated from an incoming heartbeat.
func (c *Core) receiveReplicated(m *pb.Message) {
	if m.GetType() == pb.MsgHeartbeat {
		c.replicated = m.GetIndex()
	}
}

// DropRecent frees the memory of the applied entries up to an index, except those that some member still lacks.
func (r *Replica[R]) DropRecent(upto uint64) { r.log.DropReplicated(upto) }

// KeepForAbsent sets the size up to which the log keeps entries for members that are down, beyond what its options keep.
func (r *Replica[R]) KeepForAbsent(bytes int64) { r.log.KeepForAbsent(bytes) }
