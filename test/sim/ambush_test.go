//go:build process

package sim

import (
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/consensus/replica"
)

// Faults at random times almost never hit a window of a few milliseconds, such as the one
// between sending a message and syncing what it depends on. An ambush waits for a message
// instead, and strikes when it is sent.
type ambush struct {
	types  []pb.MessageType
	strike func(sender *member, msg *pb.Message)
}

// ambushed are the messages after which a member may crash.
var ambushed = []pb.MessageType{pb.MsgVote, pb.MsgVoteResp, pb.MsgApp, pb.MsgAppResp, pb.MsgTimeoutNow, pb.MsgProp}

func init() {
	for _, t := range ambushed {
		requiredMarks = append(requiredMarks, "crash right after "+t.String())
	}
}

// sent is called for each message that a member sends.
func (n *nemesis) sent(m *member, msg *pb.Message) {
	i := slices.IndexFunc(n.ambushes, func(a ambush) bool { return slices.Contains(a.types, msg.GetType()) })
	if i >= 0 && !n.over {
		strike := n.ambushes[i].strike
		n.ambushes = slices.Delete(n.ambushes, i, i+1)
		strike(m, msg)
	}
}

// crashAfterSend ends the next member that sends a message of a random type, before it can do anything else.
func (n *nemesis) crashAfterSend() {
	t := ambushed[n.w.fate.IntN(len(ambushed))]
	n.ambushes = append(n.ambushes, ambush{[]pb.MessageType{t}, func(m *member, _ *pb.Message) {
		m.later(0, func() {
			n.w.mark("crash right after " + t.String())
			n.kill(m, n.w.fate.IntN(2) == 0)
		})
	}})
	if n.w.fate.IntN(2) == 0 {
		n.provokeElection()
	}
}

// stallInElection stalls the disk of a candidate or a voter of the next election, which may crash meanwhile.
func (n *nemesis) stallInElection() {
	w := n.w
	n.ambushes = append(n.ambushes, ambush{[]pb.MessageType{pb.MsgPreVoteResp, pb.MsgTimeoutNow}, func(voter *member, msg *pb.Message) {
		m := w.member(msg.GetTo())
		if m == nil || !m.up || w.fate.IntN(4) == 0 {
			m = voter
		}
		stall := w.tick + n.duration(3)
		m.writeExtra = stall
		w.after(stall, func() { m.writeExtra = 0 })
		if w.fate.IntN(3) == 0 {
			return
		}
		m.later(time.Duration(w.fate.Int64N(int64(stall))), func() {
			if m.r.Status().Role == replica.Candidate && m.busy.appending {
				w.mark("candidate crashed before its vote was durable")
			}
			if !n.over {
				n.kill(m, w.fate.IntN(2) == 0)
			}
		})
	}})
	n.provokeElection()
}

func (n *nemesis) provokeElection() {
	if n.w.fate.IntN(2) == 0 {
		n.kill(n.leader(), false)
	} else {
		n.transfer()
	}
}

// transfer asks the leader to hand over to any member.
func (n *nemesis) transfer() {
	if m := n.leader(); m.up && !m.paused {
		m.step.TransferLeader(n.any().id)
		m.scheduleRound()
	}
}
