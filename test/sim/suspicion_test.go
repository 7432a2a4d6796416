//go:build process

package sim

import (
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/server/consensus/replica"
)

// TestSuspicionSeeds lets a single member be wrong about the leader, again and
// again: it takes the leader's process for ended, it receives nothing, or its clock
// jumps. The others follow the leader, so it must keep leading.
func TestSuspicionSeeds(t *testing.T) {
	s := runSeeds(t, func(w *world) {
		if w.voters == 1 {
			return
		}
		w.changing, w.spare, w.plain = false, 0, false
		w.faults, w.traffic = nil, 20*time.Second
		w.tick, w.electionTicks = 100*time.Millisecond, 10
		w.setup.loss, w.nemesis.over = 0, true // no message is lost or very late
		w.after(4*w.election(), func() { w.mislead(w.members[w.fate.IntN(w.voters)]) })
	})
	for _, name := range []string{"wrong about the leader", "leader kept"} {
		if s.marks[name] == 0 {
			t.Errorf("happened in no run: %s", name)
		}
	}
}

// mislead makes a follower suspect the leader until the traffic ends, and checks
// that the leader stays.
func (w *world) mislead(m *member) {
	var leader, term uint64
	for _, other := range w.members {
		if s := other.r.Status(); s.Role == replica.Leader {
			leader, term = other.id, s.Term
		}
	}
	if leader == 0 || leader == m.id {
		return
	}
	var repeat func()
	repeat = func() {
		delete(w.network.cut, link{leader, m.id})
		if s := w.member(leader).r.Status(); s.Role != replica.Leader || s.Term != term {
			w.fail("%v was wrong about the leader, and member %d no longer leads in term %d", m, leader, term)
		}
		w.mark("leader kept")
		if w.now >= w.traffic {
			return
		}
		w.mark("wrong about the leader")
		switch w.fate.IntN(3) {
		case 0:
			m.processEnded(leader)
		case 1:
			w.network.cut[link{leader, m.id}] = true
		case 2:
			m.tick(1 + w.fate.IntN(2*w.electionTicks))
		}
		w.after(w.nemesis.duration(2), repeat)
	}
	repeat()
}
