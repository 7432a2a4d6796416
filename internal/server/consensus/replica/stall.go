package replica

import (
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// stall makes a leader step down when heartbeats reach a quorum but entries do not, as on a link
// with a wrong MTU. Raft would let it lead forever. It steps down only if the other voters that
// respond are a quorum without it, since otherwise no member could do better.
//
// A follower that waits for its disk says so, and does not count as stalled: a new leader would
// wait for the same disk.
//
// A link that is merely too slow for a large entry looks the same, and then the next leader stalls
// too. So each step-down doubles the timeout, until a leader has lasted.
type stall struct {
	doublings int
	termTick  uint64 // when the term or the leader last changed
}

const (
	stallTimeouts     = 3 // election timeouts without progress, before any doubling
	stallDoublingsMax = 6
	stallRestTimeouts = 4 // election timeouts for which the others can elect a leader undisturbed
)

func (e *election) tickStall() {
	c, s := e.c, &e.stall
	limit := stallTimeouts * e.timeout() << s.doublings
	if c.lead != raft.None && c.tick-s.termTick > 2*limit {
		s.doublings = 0
	}
	if c.role != raft.StateLeader || len(c.members.GetVotersOutgoing()) > 0 {
		return
	}
	moving, active := 0, 0
	if c.isVoter() {
		moving++
	}
	var stalled []string
	e.eachVoter(func(id uint64, f *follower, _ tracker.Progress) {
		if c.tick-f.movedTick < limit {
			moving++
		} else if e.active(f) {
			stalled = append(stalled, fmt.Sprintf("%x -> %x", c.o.ID, id))
		}
		if e.active(f) {
			active++
		}
	})
	if half := len(c.members.GetVoters()) / 2; moving > half || active <= half {
		return
	}
	slices.Sort(stalled)
	raftLogger{c.o.Logger}.Warningf("stepping down as leader: heartbeats pass but log entries do not on the links %s; check their MTU, firewalls and bandwidth",
		strings.Join(stalled, ", "))
	s.doublings = min(s.doublings+1, stallDoublingsMax)
	e.stepDown(stallRestTimeouts)
}

// noteDiskWait marks a response to a heartbeat if this member's disk has been busy with one write
// for more than a tick. Raft does not use Index of such a response.
func (c *Core) noteDiskWait(m *pb.Message) {
	if c.appendsInFlight > 0 && c.tick-c.diskTick > 1 {
		m.Index = new(uint64(1))
	}
}

func waitsForDisk(m *pb.Message) bool { return m.GetType() == pb.MsgHeartbeatResp && m.GetIndex() != 0 }
