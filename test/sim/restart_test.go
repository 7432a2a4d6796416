//go:build process

package sim

import (
	"time"

	"github.com/kvorum/kvorum/internal/server/consensus/replica"
)

// What clients have seen of a member outlasts its process: they must never see an older
// state there. The one exception is a member that lost power and then finds no leader.
type served struct {
	index      uint64 // the newest state that a client has seen here
	atJoin     uint64 // what any client had seen when this process joined the cluster
	lostPower  bool   // since a client saw index
	leaderless int    // ticks of this process since it last knew a leader
	recovered  bool   // this process
}

// serves reports whether the member admits requests, as package gate decides.
func (m *member) serves() bool { return m.r.Status().Recovery == replica.Recovered }

// whenServing calls do once the member admits requests, unless the operation ends first.
func (o *op) whenServing(do func()) {
	switch m := o.m; {
	case o.done:
	case m.serves():
		do()
	default:
		if m.state.View().Index == 0 {
			o.w.mark("request waits for the data of a new member")
		} else if uint64(m.state.View().Index) < m.served.index {
			o.w.mark("request waits for a replay")
		}
		m.later(time.Duration(1+o.w.users.IntN(20))*time.Millisecond, func() { o.whenServing(do) })
	}
}

// reconnect lets a client read as soon as a process has started, as real clients do.
func (m *member) reconnect() {
	if w := m.w; !m.witness && w.follower == nil && !w.nemesis.over {
		c := &client{w: w, id: 1003, stopped: true, member: m, login: certificate("root")}
		c.begin(opSerializable)
	}
}

// observeRecovery is called after each round of the raft loop.
func (m *member) observeRecovery() {
	s := &m.served
	if s.recovered {
		return
	}
	if s.leaderless >= 2*m.w.electionTicks {
		m.w.mark("no leader during recovery")
		s.atJoin = 0
		if s.lostPower {
			s.index = 0
		}
	}
	if s.recovered = m.serves(); s.recovered {
		m.startLeaderTasks()
	}
}

// observeServed is called when a client sees the state of the member at an index.
func (m *member) observeServed(index uint64) {
	s := &m.served
	if index < s.index {
		m.w.fail("%v serves index %d, but has served %d before", m, index, s.index)
	}
	if index < s.atJoin {
		m.w.fail("%v is new and serves index %d, but %d was served before it started", m, index, s.atJoin)
	}
	s.index, s.lostPower = index, false
}
