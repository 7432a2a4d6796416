//go:build process

package sim

import (
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// network delivers messages in any order, or loses them. It may deliver a message
// twice, but never a proposal, as replica.Transport requires.
type network struct {
	w    *world
	cut  map[link]bool
	slow map[link]time.Duration
	loss int // permille, in addition to setup.loss

	narrow uint64 // a member whose messages with entries are lost; 0: none

	connections connections

	observe func(*pb.Message) // called for each message that is sent; nil: nothing

	arrived map[link]int // number of the newest message that has arrived

	messages, lost, snapshots int
}

// link is one direction of a connection.
type link struct{ from, to uint64 }

func (n *network) travel(l link) time.Duration {
	w := n.w
	d := w.delay + n.slow[l] + time.Duration(w.wire.Int64N(int64(w.jitter)))
	if w.wire.IntN(100) == 0 && !w.nemesis.over { // not in the second phase, where it could exceed the timeout of a request
		d += 10 * w.jitter
	}
	if !w.nemesis.over && w.wire.IntN(300) == 0 { // a message that may arrive in a later term
		d += time.Duration(w.wire.Int64N(8 * int64(w.tick) * int64(w.electionTicks)))
	}
	return d
}

func (n *network) drops(l link) bool {
	if n.cut[l] && !n.cut[link{l.to, l.from}] {
		n.w.mark("message lost one way")
	}
	return n.cut[l] || !n.connections.ready(l) || n.w.wire.IntN(1000) < n.w.setup.loss+n.loss
}

func (n *network) send(m *member, msg *pb.Message) {
	w := n.w
	l := link{m.id, msg.GetTo()}
	n.messages++
	if n.observe != nil {
		n.observe(msg)
	}
	if m.id == n.narrow && msg.GetType() == pb.MsgApp && len(msg.Entries) > 0 {
		return
	}
	if w.site != nil && !w.site.connected(m, l.to) || n.drops(l) {
		n.lose(m, msg.GetTo())
		return
	}
	number := n.messages
	n.carry(m, l, msg, number)
	if msg.GetType() != pb.MsgProp && w.wire.IntN(1000) < w.duplicates {
		w.mark("message duplicated")
		n.carry(m, l, msg, number)
	}
}

func (n *network) carry(m *member, l link, msg *pb.Message, number int) {
	w := n.w
	w.after(n.travel(l), func() {
		to := w.member(l.to)
		if to == nil || !to.up || n.cut[l] || to.membership.Removed(state.MemberID(m.id)) || m.up && m.membership.Removed(state.MemberID(l.to)) {
			n.lose(m, l.to)
			return
		}
		if n.arrived[l] > number {
			w.mark("message overtaken")
		}
		n.arrived[l] = max(n.arrived[l], number)
		w.note("deliver "+msg.GetType().String(), l.from<<8|l.to, msg.GetTerm(), msg.GetIndex())
		to.receive(msg)
	})
}

// pass delivers a call between members, or its response.
func (n *network) pass(from, to *member, take func()) {
	l := link{from.id, to.id}
	if n.drops(l) {
		return
	}
	n.w.after(n.travel(l), func() {
		if to.up && !n.cut[l] {
			to.later(0, take)
		}
	})
}

// receive processes a message, after the pause if there is one.
func (m *member) receive(msg *pb.Message) {
	take := func() {
		if msg.GetType() == pb.MsgSnap {
			m.snapshotIndex = max(m.snapshotIndex, msg.GetSnapshot().GetMetadata().GetIndex())
		}
		m.r.Step(msg)
		m.scheduleRound()
	}
	if m.paused {
		m.later(0, take)
		return
	}
	take()
}

// processEnded lets a member notice that another one refuses connections.
func (m *member) processEnded(id uint64) {
	if !m.up {
		return
	}
	m.later(time.Duration(m.w.wire.Int64N(int64(m.w.jitter))), func() {
		m.r.ReportEnded(id)
		m.scheduleRound()
	})
}

// lose drops a message. The sender may notice.
func (n *network) lose(from *member, to uint64) {
	n.lost++
	if from.up && n.w.wire.IntN(2) == 0 {
		from.later(n.w.delay, func() {
			from.r.ReportUnreachable(to)
			from.scheduleRound()
		})
	}
}

// sendSnapshot sends the state in pieces. A transfer that is interrupted is
// repeated with the state at that time, or fails.
func (n *network) sendSnapshot(m *member, msg *pb.Message) {
	n.snapshots++
	attempts := n.w.wire.IntN(3)
	var begin func()
	begin = func() {
		full, data := m.snapshot(msg)
		if full == nil {
			m.r.ReportSnapshot(msg.GetTo(), false)
			m.scheduleRound()
			return
		}
		n.w.note("snapshot", m.id<<8|msg.GetTo(), full.GetSnapshot().GetMetadata().GetIndex(), uint64(len(data)))
		n.transfer(m, full, data, len(data), func() {
			n.w.mark("snapshot transfer interrupted")
			if attempts == 0 {
				m.r.ReportSnapshot(msg.GetTo(), false)
				m.scheduleRound()
				return
			}
			attempts--
			n.w.mark("snapshot transfer repeated")
			m.later(n.w.tick, begin)
		})
	}
	// Send must not block, so this happens later.
	m.later(time.Duration(n.w.wire.IntN(20))*time.Millisecond, begin)
}

func (n *network) transfer(m *member, msg *pb.Message, data []byte, left int, fail func()) {
	const piece = 2000
	l := link{m.id, msg.GetTo()}
	m.later(n.travel(l), func() {
		to := n.w.member(l.to)
		switch {
		case to == nil || !to.up || to.paused || n.drops(l):
			fail()
		case left > piece:
			n.transfer(m, msg, data, left-piece, fail)
		case !to.storeReceived(msg.GetSnapshot().GetMetadata(), data):
			fail()
		default:
			to.receive(msg)
			m.r.ReportSnapshot(l.to, true)
			m.scheduleRound()
		}
	})
}
