//go:build process

package sim

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// strandLeader cuts the leader and one other member off from the rest, which soon elect another leader
// while those two still follow the old one.
func (n *nemesis) strandLeader() {
	w, leader, follower := n.w, n.leader(), n.any()
	for _, m := range w.present() {
		if w.oracle.learner(m.id) && w.fate.IntN(2) == 0 {
			follower = m
		}
	}
	stranded := func(id uint64) bool { return id == leader.id || id == follower.id }
	n.cut(func(l link) bool { return stranded(l.from) != stranded(l.to) })
	for _, m := range w.present() {
		if !stranded(m.id) {
			m.processEnded(leader.id)
		}
	}
}

// hideElection moves leadership while one member receives only from the old leader, which is slow to learn
// what its successor commits.
func (n *nemesis) hideElection() {
	leader, follower := n.leader(), n.any()
	n.transfer()
	n.cut(func(l link) bool { return l.to == follower.id && l.from != leader.id })
	for _, l := range n.links() {
		if l.to == leader.id && l.from != follower.id {
			n.w.network.slow[l] = n.w.election() / 8
			n.w.after(n.w.election(), func() { delete(n.w.network.slow, l) })
		}
	}
}

// TestReadSeeds reads much while leaders and members change, since a stale read is possible only for a moment.
func TestReadSeeds(t *testing.T) {
	runSeeds(t, func(w *world) {
		w.small = true // members catch up in small steps
		w.faults = []string{"strand leader", "strand leader", "hide election", "hide election", "transfer", "kill leader", "slow link"}
		w.traffic, w.between, w.think = 5*time.Second, 400*time.Millisecond, 25*time.Millisecond
		w.changing, w.secured, w.leases, w.nodes, w.plain = w.seed%2 == 0, false, false, false, false
		w.keepEntries, w.setup.loss, w.mix = 5000, 0, [kinds]int{opPut: 1, opRange: 3}
		w.clients, w.watchClients = nil, nil
		w.addClients(6)
		if w.changing {
			w.after(w.election()*2, w.nemesis.addSpare)
		}
	})
}

// TestLateResponseSeeds restarts a follower within a term. The responses to the reads of its first process then reach the
// second one, which counts its requests from the start again. It must not take them for its own: its disk is slow, so it
// would serve old data.
func TestLateResponseSeeds(t *testing.T) {
	runFewSeeds(t, func(w *world) {
		w.calm(12 * time.Second)
		w.think = 50 * time.Millisecond
		w.after(4*time.Second, func() {
			from, m := w.nemesis.leader(), w.anyFollower()
			first := m.run
			var late []*raftpb.Message
			w.network.observe = func(msg *raftpb.Message) {
				switch {
				case m.run == first && msg.GetType() == raftpb.MsgReadIndexResp && msg.GetTo() == m.id:
					late = append(late, msg)
				case m.run != first && msg.GetType() == raftpb.MsgReadIndex && msg.GetFrom() == m.id:
					for _, response := range late {
						w.mark("response to an earlier process")
						w.network.carry(from, link{from.id, m.id}, response, 0)
					}
				}
			}
			read := func() { (&client{w: w, id: 1004, stopped: true, member: m, login: certificate("root")}).begin(opRange) }
			for i := range 40 {
				w.after(time.Duration(i)*50*time.Millisecond, read)
				w.after(3*time.Second+time.Duration(i)*100*time.Millisecond, read)
			}
			w.after(2500*time.Millisecond, func() {
				m.end(false)
				m.writeExtra = 200 * time.Millisecond
				m.start()
			})
		})
	}, "response to an earlier process")
}
