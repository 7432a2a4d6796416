//go:build process

package sim

import (
	"bytes"
	"maps"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/failstop"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// In these simulations an operator's mistake strikes a calm cluster. The affected machines must stop, no other
// member may, and after their replacement no acknowledged write may be missing.

// TestIdentitySeeds shows the reverse: no other fault makes a member stop.
func TestIdentitySeeds(t *testing.T) {
	runFewSeeds(t, func(w *world) {
		w.traffic = 20 * time.Second
		w.addSite()
	})
}

// runFailure causes a failure once all members have published their runs.
func runFailure(t *testing.T, cause func(*world, *site), marks ...string) {
	runFewSeeds(t, func(w *world) {
		w.calm(20 * time.Second)
		s := w.addSite()
		w.after(4*w.election()+w.nemesis.duration(1), func() { cause(w, s) })
	}, marks...)
}

// anyFollower returns a random member that does not lead.
func (w *world) anyFollower() *member {
	return w.members[(int(w.nemesis.leader().id)+w.fate.IntN(w.voters-1))%w.voters]
}

// image is a copy of the disks of a machine.
type image struct {
	disk  *disk
	table *state.Memory
}

// image returns a copy with all that was written to the log, and the flushed table.
func (m *member) image() image {
	c := newDisk(m.disk.rng, m.disk.tear, m.disk.mark)
	for name, n := range m.disk.names {
		c.names[name] = &inode{data: bytes.Clone(n.data), synced: len(n.data), dirty: map[int][]byte{}}
	}
	c.durable = maps.Clone(c.names)
	return image{c, m.table.Crash(0)}
}

// install gives a stopped machine other disks. It forgets what it has promised and served.
func (m *member) install(i image) {
	m.disk, m.table, m.served, m.promised = i.disk, i.table, served{}, 0
}

// expectTerm fails if the leader changes within a time.
func (w *world) expectTerm(d time.Duration) {
	term := w.term()
	w.after(d, func() {
		if w.term() != term {
			w.fail("the failure has caused an election: term %d follows %d", w.term(), term)
		}
	})
}

// TestRollbackSeeds puts an earlier disk back into a follower's machine, or an empty one. If the member has restarted
// since the copy, all members reject it. Otherwise the leader proves the loss.
func TestRollbackSeeds(t *testing.T) {
	runFailure(t, func(w *world, s *site) {
		m := w.anyFollower()
		old, mark := m.image(), "rollback within a run"
		switch w.seed / 2 % 3 {
		case 1:
			mark = "rollback across a restart"
			m.end(false)
			m.start()
		case 2:
			mark, old = "emptied disk", image{newDisk(m.disk.rng, w.tear, w.mark), state.NewMemory()}
		}
		w.after(time.Duration(3+w.fate.IntN(5))*time.Second, func() {
			w.note(mark, m.id, 0, 0)
			m.end(true)
			m.install(old)
			m.ran, s.excluded[m] = mark != "emptied disk", mark != "rollback within a run"
			w.expectTerm(2 * w.election())
			s.expectStop(m, 2*w.election(), mark, failstop.LostData)
		})
	}, "rollback within a run", "rollback across a restart", "emptied disk", "member replaced")
}

// TestCloneSeeds starts a copy of a running member at another address. In some runs the original has restarted since
// the copy. In others, a third member has no connection to the original, and may accept the clone at first.
func TestCloneSeeds(t *testing.T) {
	runFailure(t, func(w *world, s *site) {
		original, third := w.nemesis.any(), w.anyFollower()
		clone := &member{w: w, id: original.id, ran: true, run: 1000, rate: 100, votes: original.votes}
		clone.install(original.image())
		s.machines, s.excluded[clone] = append(s.machines, clone), true
		mark, want := "clone", failstop.Cloned
		if w.seed/2%3 == 1 {
			mark, want = "outdated clone", failstop.LostData
			original.end(false)
			original.start()
		}
		w.after(5*w.election(), func() {
			if w.seed/2%3 == 2 && third != original && third != w.nemesis.leader() {
				mark, s.excluded[clone] = "clone meets a member that starts", false
				third.end(false)
				third.start()
			}
			w.note(mark, clone.id, 0, 0)
			w.expectTerm(2 * w.election())
			s.expectStop(clone, 2*w.election(), mark, want)
			if third != original {
				s.connected(clone, third.id) // before the original
			}
		})
	}, "clone", "outdated clone", "clone meets a member that starts")
}

// otherWorld returns a calm world with the same IDs as w, and without clients. It shares the clock and the site.
func (w *world) otherWorld(voters int) *world {
	other := newWorld(w.seed)
	other.timeline, other.site = w.timeline, w.site
	other.calm(0)
	other.voters, other.members, other.clients = voters, nil, nil
	other.oracle = newOracle(other)
	other.oracle.genesis.Format, other.oracle.model.format = state.Format, state.Format
	for id := uint64(1); id <= uint64(voters); id++ {
		w.site.machines = append(w.site.machines, other.addMember(id, true))
	}
	return other
}

// TestSecondBootstrapSeeds bootstraps a majority again with the same settings, while a member of the former cluster is
// down. When it returns, it must stop without exchanging a message. In half of the runs, the new members have been
// started more often than the former ones, so only the history ID distinguishes them.
func TestSecondBootstrapSeeds(t *testing.T) {
	runFewSeeds(t, func(w *world) {
		w.calm(25 * time.Second)
		s := w.addSite()
		former := w.otherWorld(w.voters)
		former.addClients(1)
		former.clients[0].next()
		for _, m := range former.members {
			s.addresses[m.id] = m
			m.start()
		}
		w.until(6*w.election(), nil)
		former.clients[0].stopped = true
		for _, m := range former.members {
			m.end(w.fate.IntN(2) == 0)
		}
		leftover := former.nemesis.any()
		s.addresses = map[uint64]*member{leftover.id: leftover}
		w.member(leftover.id).diskLost = true // it is never started with an empty disk

		mark := "second bootstrap"
		if w.seed/2%2 == 1 {
			mark = "second bootstrap, restarted"
			w.after(5*w.election(), func() {
				for _, m := range w.present() {
					m.stop()
					m.start()
				}
			})
		}
		w.after(12*w.election(), func() {
			w.note(mark, leftover.id, 0, 0)
			w.expectTerm(2 * w.election())
			s.expectStop(leftover, 2*w.election(), mark, failstop.Outvoted)
		})
	}, "second bootstrap", "second bootstrap, restarted", "member replaced")
}

// TestFirstMemberSeeds lets a member lose its disk and bootstrap a cluster of its own, as the flags of a first member
// make it do. It must stop once the others call it.
func TestFirstMemberSeeds(t *testing.T) {
	runFailure(t, func(w *world, s *site) {
		first, second := w.members[0], w.otherWorld(1).members[0]
		first.end(true)
		first.diskLost, s.addresses[first.id] = true, second
		w.after(w.nemesis.duration(5), func() {
			s.expectStop(second, 5*w.election(), "first member bootstraps again", failstop.SecondCluster)
		})
	}, "first member bootstraps again", "member replaced")
}
