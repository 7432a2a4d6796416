package replica

import (
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// A witness is a voter whose state machine contains no data: it has the log, and can give
// entries to other members, but no snapshots. Its log decides an election like that
// of any voter. So that it leads only when it must, it has no election timer.
//
// It must lead when it alone has the newest entries of a leader that has failed. Another
// voter then asks for votes, and the witness has to refuse, because its log is longer. It
// asks for votes itself, sends the missing entries, and transfers leadership as soon as
// one follower has them all. In the meantime it accepts no proposals: they wait at the
// members that have them, and are proposed again in the next term.
//
// If the entries that are missing there have left its log, it does not ask for votes: the
// cluster waits for a member that has them.
type witness struct {
	askedTick uint64 // when it asked for votes last; 0: never
	leadTick  uint64 // when it began to lead, or a follower last received entries from it
}

// handoverTimeouts is the number of election timeouts that a witness may lead without progress. If no member that it
// reaches can take over by then, others must be able to elect a leader among themselves.
const handoverTimeouts = 5

// withoutSnapshots is the storage of a witness.
type withoutSnapshots struct{ raft.Storage }

func (withoutSnapshots) Snapshot() (*pb.Snapshot, error) {
	return nil, raft.ErrSnapshotTemporarilyUnavailable
}

// tickWitness makes a witness step down if it has led for too long without progress.
func (e *election) tickWitness() {
	if e.c.o.Witness && e.c.tick-e.witness.leadTick > handoverTimeouts*e.timeout() {
		e.stepDown(2)
	}
}

// stepWitness is called after raft has processed a message. It asks for votes if another
// member has asked for them in vain, because it lacks entries that are in this log.
func (e *election) stepWitness(m *pb.Message) {
	switch m.GetType() {
	case pb.MsgAppResp:
		e.maybeTransfer()
		return
	case pb.MsgPreVote, pb.MsgVote:
	default:
		return
	}
	c, w := e.c, &e.witness
	status := c.node.BasicStatus()
	asking := status.RaftState == raft.StateCandidate && c.tick-w.askedTick < e.timeout()
	if status.Lead != raft.None || asking || e.resting() || !c.isVoter() || c.compareLog(m) >= 0 {
		return
	}
	if first, err := c.o.Storage.FirstIndex(); err != nil || m.GetIndex()+1 < first {
		return
	}
	w.askedTick = c.tick
	c.Campaign()
}
