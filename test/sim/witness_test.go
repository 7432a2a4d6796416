//go:build process

package sim

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// One of the initial members is a witness: it votes and has the log, but no data. Clients do not use it. When it alone has
// the newest entries, it leads until another member has them; if that member lacks entries that have left the
// witness's log, the cluster waits for one that has them. So the only member with all data neither loses its disk nor
// is removed: operators cannot remove it either (Member.Configure).

// bootstrapWithWitness replaces the members of a new world.
func (w *world) bootstrapWithWitness() {
	w.voters = []int{3, 3, 3, 5}[w.seed%4]
	w.initialWitness = 1 + w.seed/4%uint64(w.voters)
	w.keepOnDisk = []int64{1, 64 << 10, 1 << 20}[w.seed/12%3]
	w.keepBytes = []int64{200, 5000, 1 << 20}[w.seed/36%3]
	w.members, w.leaders = nil, map[uint64]uint64{}
	w.oracle = newOracle(w)
	for id := uint64(1); id <= uint64(w.voters); id++ {
		w.addMember(id, true)
	}
}

func (m *member) isWitness() bool { return m.witness }

// serving returns the members that can run and that clients may use.
func (w *world) serving() []*member {
	return slices.DeleteFunc(w.present(), (*member).isWitness)
}

// withData returns the members of the cluster whose machines have all data.
func (w *world) withData() []*member {
	return slices.DeleteFunc(w.membership(), (*member).isWitness)
}

// observeWitness checks what a witness has applied: the members, as all others.
func (o *oracle) observeWitness(m *member, entries []replica.Entry) {
	for _, e := range entries {
		if e.Index > o.last() {
			o.commit(m, e)
		}
	}
	o.checkMembers(m)
}

// observeWitnessLeads is called when a member begins to lead.
func (m *member) observeWitnessLeads(s *replica.Status) {
	w := m.w
	if before, known := w.leaders[s.Term-1]; known && w.member(before).witness {
		w.mark("witness hands over")
	}
	if !m.witness {
		return
	}
	w.mark("witness leads")
	for _, o := range w.serving() {
		if o.up && o.r.Status().Commit+uint64(2*w.keepEntries) < s.Commit {
			w.mark("witness leads a member that is far behind")
		}
	}
}

// writeSnapshot writes a snapshot for a member.
func (m *member) writeSnapshot(b *bytes.Buffer, to uint64) (state.Index, error) {
	if m.witness {
		m.w.fail("%v, a witness, sends a snapshot", m)
	}
	s, err := m.state.Snapshot()
	if err != nil {
		return 0, err
	}
	s.ForWitness = m.w.member(to).witness
	return s.Index, errors.Join(s.Write(b), s.Close())
}

// troubleWitness injects faults of the witness, and such that make it lead.
func (n *nemesis) troubleWitness() {
	w := n.w
	i := slices.IndexFunc(w.present(), (*member).isWitness)
	if i < 0 {
		return
	}
	m := w.present()[i]
	switch w.fate.IntN(7) {
	case 0:
		n.kill(m, w.fate.IntN(2) == 0)
	case 1:
		m.writeExtra = time.Duration(1+w.fate.IntN(200)) * w.tick / 20
		w.after(n.duration(10), func() { m.writeExtra = 0 })
	case 2: // cut off from one side
		other := n.any()
		n.cut(func(l link) bool { return l == link{m.id, other.id} || l == link{other.id, m.id} })
	case 3: // all others are cut off from each other
		n.cut(func(l link) bool { return l.from != m.id && l.to != m.id })
	case 4: // only the witness has the newest entries for a while
		leader := n.leader()
		for _, other := range w.members {
			if other != leader && other != m {
				n.cut(func(l link) bool { return l == link{leader.id, other.id} })
			}
		}
		w.after(n.duration(2), func() {
			if !n.over {
				n.kill(leader, true)
			}
		})
	case 5:
		n.pause(m)
	case 6: // before or after a sync
		if m.up && !m.disk.failed {
			m.disk.failIn = 1 + w.fate.IntN(4)
		}
	}
}

// othersHaveData reports whether a voter with data besides m has all that is committed.
func (w *world) othersHaveData(m *member) bool {
	return slices.ContainsFunc(w.withData(), func(o *member) bool {
		return o != m && w.oracle.voter(o.id) && o.up && uint64(o.state.View().Index) >= w.oracle.last()
	})
}

// changeWitness proposes to add a witness or to remove it.
func (n *nemesis) changeWitness(m *member) {
	w := n.w
	if i := slices.IndexFunc(w.oracle.model.members, commandpb.IsWitness); i >= 0 && w.fate.IntN(4) > 0 {
		id := w.oracle.model.members[i].ID
		if lost := n.memberWithoutDisk(); lost != nil && lost.id != id {
			return // there could be no quorum without the witness
		}
		w.mark("witness removed")
		n.propose(m, opRemove, &pb.MemberRemoveRequest{ID: id})
		return
	}
	n.ids++
	w.mark("witness added")
	n.propose(m, opAddWitness, &commandpb.MemberAddRequest{ID: n.ids, PeerURLs: []string{peerURL(n.ids)}, IsLearner: true})
}

// TestWitnessSeeds runs clusters with a witness.
func TestWitnessSeeds(t *testing.T) {
	s := runSeeds(t, func(w *world) {
		w.bootstrapWithWitness()
		w.traffic, w.between = 25*time.Second, min(w.between, 2*time.Second)
	})
	if s.seeds >= enoughRuns {
		for _, name := range []string{"witness leads", "witness hands over", "witness leads a member that is far behind", "witness removed", "witness added"} {
			if s.marks[name] == 0 {
				t.Errorf("happened in no run: %s", name)
			}
		}
	}
}
