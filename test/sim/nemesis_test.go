//go:build process

package sim

import (
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/consensus/successor"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// nemesis injects faults and changes the members.
type nemesis struct {
	w       *world
	count   map[string]int
	changes []*op // member changes
	ids     uint64
	over    bool // all faults have ended
	lying   bool // disks lie
	final   bool // members are no longer replaced

	ambushes []ambush
}

// faultKind is a kind of fault.
type faultKind struct {
	name   string
	inject func(n *nemesis)
}

// faults are all kinds of faults.
var faults = []faultKind{
	{"kill", func(n *nemesis) { n.kill(n.any(), false) }},
	{"kill leader", func(n *nemesis) { n.kill(n.leader(), false) }},
	{"power", func(n *nemesis) { n.kill(n.any(), true) }},
	{"power of all", func(n *nemesis) {
		for _, m := range n.w.members {
			n.kill(m, true)
		}
	}},
	{"stop", func(n *nemesis) {
		if m := n.any(); m.up && !m.paused {
			m.stop()
			n.w.after(n.duration(3), m.start)
		}
	}},
	{"pause", func(n *nemesis) { n.pause(n.any()) }},
	{"pause leader", func(n *nemesis) { n.pause(n.leader()) }},
	{"failing write", func(n *nemesis) {
		if d := n.any().disk; !d.failed {
			d.failIn = 1 + n.w.fate.IntN(8)
		}
	}},
	{"failing restore", func(n *nemesis) {
		for _, m := range n.w.members {
			m.failRestore = true // few members restore a snapshot at any time
		}
	}},
	{"lost disk", func(n *nemesis) { n.loseDisk(n.any()) }},
	{"full disk", func(n *nemesis) {
		m := n.any()
		m.disk.full = true
		n.w.after(n.duration(5), func() { m.disk.full = false })
	}},
	{"slow disk", func(n *nemesis) {
		m := n.any()
		m.writeExtra = time.Duration(1+n.w.fate.IntN(200)) * n.w.tick / 20
		n.w.after(n.duration(10), func() { m.writeExtra = 0 })
	}},
	{"partition", func(n *nemesis) {
		side := map[uint64]bool{}
		for _, m := range n.w.members {
			side[m.id] = n.w.fate.IntN(2) == 0
		}
		n.cut(func(l link) bool { return side[l.from] != side[l.to] })
	}},
	{"isolate leader", func(n *nemesis) {
		m := n.leader()
		n.cut(func(l link) bool { return l.from == m.id || l.to == m.id })
	}},
	{"one-way partition", func(n *nemesis) {
		m := n.any()
		in := n.w.fate.IntN(2) == 0
		n.cut(func(l link) bool { return in && l.to == m.id || !in && l.from == m.id })
	}},
	{"one-way connections", func(n *nemesis) {
		// A firewall or an outdated address: one member can be dialed no more, or can dial no other.
		m, in := n.any(), n.w.fate.IntN(2) == 0
		for _, l := range n.links() {
			if in && l.to == m.id || !in && l.from == m.id {
				n.w.network.connections.blocked[l] = true
				n.w.after(n.duration(20), func() { delete(n.w.network.connections.blocked, l) })
			}
		}
		n.kill(n.any(), false) // connections must be opened again
	}},
	{"cut link", func(n *nemesis) {
		a, b := n.any(), n.any()
		n.cut(func(l link) bool { return l == link{a.id, b.id} })
	}},
	{"swizzle", func(n *nemesis) {
		// Links are cut one by one, and restored in another order.
		links := n.links()
		n.w.fate.Shuffle(len(links), func(i, j int) { links[i], links[j] = links[j], links[i] })
		links = links[:n.w.fate.IntN(len(links)+1)]
		at := time.Duration(0)
		for _, l := range links {
			at += n.duration(1)
			n.w.after(at, func() {
				if !n.over {
					n.w.network.cut[l] = true
				}
			})
		}
		n.w.fate.Shuffle(len(links), func(i, j int) { links[i], links[j] = links[j], links[i] })
		for _, l := range links {
			at += n.duration(1)
			n.w.after(at, func() { delete(n.w.network.cut, l) })
		}
	}},
	{"loss", func(n *nemesis) {
		n.w.network.loss = 50 + n.w.fate.IntN(400)
		n.w.after(n.duration(5), func() { n.w.network.loss = 0 })
	}},
	{"wrong MTU", func(n *nemesis) {
		n.w.network.narrow = n.leader().id
		n.w.after(n.duration(10), func() { n.w.network.narrow = 0 })
	}},
	{"slow link", func(n *nemesis) {
		for _, l := range n.links() {
			if n.w.fate.IntN(3) == 0 {
				n.w.network.slow[l] = time.Duration(n.w.fate.Int64N(int64(n.w.tick) * int64(n.w.electionTicks)))
			}
		}
		n.w.after(n.duration(10), func() { clear(n.w.network.slow) })
	}},
	{"clock rate", func(n *nemesis) { n.any().setRate(40 + n.w.fate.IntN(160)) }},
	{"clock step", func(n *nemesis) {
		if m := n.any(); m.up && !m.paused {
			n.w.mark("clock stepped")
			ticks := 1 + n.w.fate.IntN(2*n.w.electionTicks)
			m.elapsed += time.Duration(ticks) * n.w.tick
			m.tick(ticks)
		}
	}},
	{"wrong suspicion", func(n *nemesis) {
		// One member, or all of them, take the process of a living member for ended.
		suspected, all := n.leader(), n.w.fate.IntN(4) == 0
		for _, m := range n.w.present() {
			if m != suspected && (all || n.w.fate.IntN(3) == 0) {
				m.processEnded(suspected.id)
			}
		}
	}},
	{"transfer", (*nemesis).transfer},
	{"strand leader", (*nemesis).strandLeader},
	{"hide election", (*nemesis).hideElection},
	{"crash after a send", (*nemesis).crashAfterSend},
	{"stall in an election", (*nemesis).stallInElection},
}

// next injects a fault after a random pause, and repeats that.
func (n *nemesis) next() {
	w := n.w
	if n.count == nil {
		n.count = map[string]int{}
		n.ids = uint64(w.voters)
	}
	pause := time.Duration(w.fate.ExpFloat64() * float64(w.between))
	w.after(pause, func() {
		if w.now >= w.traffic {
			return
		}
		if len(w.faults) > 0 {
			name := w.faults[w.fate.IntN(len(w.faults))]
			n.count[name]++
			w.note(name, 0, 0, 0)
			i := slices.IndexFunc(faults, func(h faultKind) bool { return h.name == name })
			faults[i].inject(n)
		}
		if w.initialWitness != 0 && w.fate.IntN(2) == 0 {
			n.troubleWitness()
		}
		if w.spare > 0 {
			n.addSpare()
		} else if w.changing && w.fate.IntN(2) == 0 {
			n.configure()
		}
		n.next()
	})
}

// duration returns the duration of a fault.
func (n *nemesis) duration(most int) time.Duration {
	election := n.w.election()
	return time.Duration(n.w.fate.Int64N(int64(election) * int64(most)))
}

func (n *nemesis) any() *member {
	present := n.w.present()
	return present[n.w.fate.IntN(len(present))]
}

// leader returns the leader of the highest term, or any member if there is none.
func (n *nemesis) leader() *member {
	var best *member
	var term uint64
	for _, m := range n.w.members {
		if m.up {
			if s := m.r.Status(); s.Role == replica.Leader && s.Term > term {
				best, term = m, s.Term
			}
		}
	}
	if best == nil {
		return n.any()
	}
	return best
}

func (n *nemesis) kill(m *member, power bool) {
	if !m.up {
		return
	}
	if power && len(m.ops) > 0 {
		n.w.mark("power lost during operations")
	}
	n.w.note("kill", m.id, 0, 0)
	m.end(power)
	if !power {
		for _, other := range n.w.members {
			if other != m && n.w.fate.IntN(5) > 0 {
				other.processEnded(m.id)
			}
		}
	}
	n.w.after(n.duration(4), m.start)
}

func (n *nemesis) pause(m *member) {
	if !m.up || m.paused {
		return
	}
	if m.r.Status().Role == replica.Leader {
		n.w.mark("leader paused")
	}
	m.paused = true
	run := m.run
	n.w.after(n.duration(5), func() {
		if m.run == run && m.paused {
			m.resume()
		}
	})
}

func (n *nemesis) links() []link {
	var all []link
	for _, a := range n.w.members {
		for _, b := range n.w.members {
			if a != b {
				all = append(all, link{a.id, b.id})
			}
		}
	}
	return all
}

// cut cuts links for a while.
func (n *nemesis) cut(which func(link) bool) {
	for _, l := range n.links() {
		if which(l) {
			n.w.network.cut[l] = true
			n.w.after(n.duration(6), func() { delete(n.w.network.cut, l) })
		}
	}
}

// configure proposes a random member change.
func (n *nemesis) configure() {
	w := n.w
	if n.pendingChanges() > 1 {
		return
	}
	m := n.leader()
	if w.fate.IntN(4) == 0 {
		m = n.any()
	}
	if !m.up || m.paused || m.witness || m.state.View().Index == 0 {
		return
	}
	members := w.oracle.model.members
	any := members[w.fate.IntN(len(members))].ID
	if removed := w.oracle.model.removed; len(removed) > 0 && w.fate.IntN(6) == 0 {
		any = removed[w.fate.IntN(len(removed))]
	}
	if w.initialWitness != 0 && w.fate.IntN(4) == 0 {
		n.changeWitness(m)
		return
	}
	switch choice := w.fate.IntN(10); {
	case choice < 3 && len(members) < 7 && len(w.members) < 25:
		n.ids++
		q := &commandpb.MemberAddRequest{ID: n.ids, PeerURLs: []string{peerURL(n.ids)}, IsLearner: w.fate.IntN(3) > 0}
		switch w.fate.IntN(10) {
		case 0:
			q.ID = any
		case 1:
			q.PeerURLs = []string{peerURL(any)}
		case 2, 3, 4:
			if removed := w.oracle.model.removed; len(removed) > 0 {
				q.ID = removed[0]
			}
		}
		q.LearnersMax = proto.Uint64(uint64(1 + w.fate.IntN(3)))
		n.propose(m, opAdd, q)
	case choice < 6:
		for _, one := range members {
			if one.IsLearner && (w.fate.IntN(4) == 0 || caughtUp(m, one.ID)) {
				any = one.ID
			}
		}
		n.propose(m, opPromote, &pb.MemberPromoteRequest{ID: any})
	case choice < 8:
		if lost := n.memberWithoutDisk(); lost != nil {
			any = lost.id // removing another one could leave no quorum
		}
		if w.initialWitness != 0 && !w.othersHaveData(w.member(any)) {
			return
		}
		n.propose(m, opRemove, &pb.MemberRemoveRequest{ID: any})
	case choice < 9:
		q := &pb.MemberUpdateRequest{ID: any, PeerURLs: []string{peerURL(uint64(w.fate.IntN(10)))}}
		n.propose(m, opUpdate, q)
	default:
		name := fmt.Sprint("m", w.fate.IntN(10))
		n.propose(m, opPublish, &pb.Member{ID: any, Name: name, ClientURLs: []string{"http://" + name}})
	}
}

func peerURL(n uint64) string { return fmt.Sprint("http://", n) }

// caughtUp reports whether a leader would promote a learner.
func caughtUp(leader *member, id uint64) bool {
	s := leader.r.Status()
	return slices.ContainsFunc(s.Progress, func(p replica.Progress) bool {
		return p.ID == id && p.Active && learnerPosition(s, p).ReadyOnRequest()
	})
}

func learnerPosition(s *replica.Status, p replica.Progress) successor.Learner {
	return successor.Learner{CaughtUp: p.CaughtUp, Match: p.Match, Commit: s.Commit}
}

// propose proposes a member change, together with raft's configuration change if
// there is one.
func (n *nemesis) propose(m *member, k kind, q proto.Message) {
	w := n.w
	o := w.newOp(&client{w: w, id: 1000}, k, m)
	o.request, o.principal = q, state.Cluster
	n.changes = append(n.changes, o)
	n.count["change"]++
	var id uint64
	var vote raftpb.ConfChangeType
	switch q := q.(type) {
	case *commandpb.MemberAddRequest:
		id, vote = q.ID, raftpb.ConfChangeAddNode
		if q.IsLearner {
			vote = raftpb.ConfChangeAddLearnerNode
		}
	case *pb.MemberRemoveRequest:
		id, vote = q.ID, raftpb.ConfChangeRemoveNode
	case *pb.MemberPromoteRequest:
		id, vote = q.ID, raftpb.ConfChangeAddNode
	}
	w.note("change", m.id, uint64(k), id)
	if w.fate.IntN(2) == 0 {
		n.crashDuring(m, w.member(id))
	}
	if id == 0 {
		o.pending = m.step.Propose(o.encode())
		m.watch(o)
		return
	}
	change := &raftpb.ConfChangeV2{
		Changes: []*raftpb.ConfChangeSingle{{Type: vote.Enum(), NodeId: proto.Uint64(id)}},
		Context: o.encode(),
	}
	if w.joint && k != opRemove { // a removed member is disconnected at once
		change.Transition = raftpb.ConfChangeTransitionJointImplicit.Enum()
	}
	o.pending = m.step.Configure(change)
	m.watch(o)
}

// crashDuring crashes members during a member change: the leader that proposes
// it, the changed member, or any other. At that time some members may know that
// the change is committed and others not.
func (n *nemesis) crashDuring(leader, changed *member) {
	w := n.w
	for range 1 + w.fate.IntN(2) {
		victim := []*member{leader, leader, changed, n.any()}[w.fate.IntN(4)]
		if victim == nil { // not a member yet
			continue
		}
		power := w.fate.IntN(2) == 0
		w.after(time.Duration(w.fate.Int64N(int64(100*time.Millisecond))), func() {
			if victim.up && !n.over {
				w.mark("crash during a change of the members")
				n.kill(victim, power)
			}
		})
	}
}

// pendingChanges returns the number of member changes without a response.
func (n *nemesis) pendingChanges() int {
	under := 0
	for _, o := range n.changes {
		if !o.done {
			under++
		}
	}
	return under
}

// canLose reports whether a quorum remains without the disk of a member, even if a member
// change with an unknown outcome is committed.
func (n *nemesis) canLose(m *member) bool {
	w := n.w
	if n.memberWithoutDisk() != nil || len(w.oracle.voters.GetVotersOutgoing()) > 0 {
		return false
	}
	voters := w.oracle.membersAt(w.oracle.last()).voters
	after := len(voters)
	if slices.ContainsFunc(n.changes, func(o *op) bool { return o.index == 0 && (!o.done || o.unknown) }) {
		after--
	}
	if !w.changing || !w.oracle.voter(m.id) || after-1 < after/2+1 || n.count["lost"] > 2 {
		return false
	}
	needed := w.spare > 0 && !w.oracle.votersAreKnown() || w.initialWitness != 0 && !m.witness && !w.othersHaveData(m)
	return !needed
}

// loseDisk destroys the disk of a member if a quorum remains.
func (n *nemesis) loseDisk(m *member) {
	w := n.w
	if !n.canLose(m) {
		return
	}
	w.note("lost disk", m.id, 0, 0)
	n.count["lost"]++
	if m.up {
		m.end(true)
	}
	m.disk, m.table, m.engine.disk = newDisk(m.disk.rng, w.tear, w.mark), state.NewMemory(), w.newEngineDisk(m.id)
	if m.ran {
		if err := m.open(); err == nil {
			w.fail("%v starts without its log", m)
		}
		if m.usesPebble() {
			m.closeEngine(false)
		}
		w.mark("start without a log refused")
	}
	m.diskLost = true
}

// memberWithoutDisk returns a member that has lost its disk or whose disk lies, or nil.
func (n *nemesis) memberWithoutDisk() *member {
	for _, m := range n.w.membership() {
		if m.diskLost || m.disk.lies() || m.engine.disk.lies() {
			return m
		}
	}
	return nil
}

// replace removes the members that have lost their disks, after the other faults
// have ended.
func (n *nemesis) replace() {
	w := n.w
	if n.final {
		return
	}
	lost, leader := n.memberWithoutDisk(), n.leader()
	if lost == nil {
		return
	}
	if w.spare > 0 {
		n.addSpare()
	} else if lost.diskLost && n.pendingChanges() == 0 && leader.up && !leader.witness {
		n.propose(leader, opRemove, &pb.MemberRemoveRequest{ID: lost.id})
	}
	w.after(w.election(), n.replace)
}

// heal ends all faults.
func (n *nemesis) heal() {
	w := n.w
	w.note("heal", 0, 0, 0)
	n.over = true
	n.exposeLies()
	clear(w.network.cut)
	clear(w.network.connections.blocked)
	clear(w.network.slow)
	w.network.loss, w.network.narrow, w.setup.loss, w.setup.duplicates = 0, 0, 0, 0
	for _, m := range w.members {
		m.disk.full, m.disk.failIn = false, 0
		m.writeExtra, m.failRestore = 0, false
		m.setRate(100)
		if m.paused {
			m.resume()
		}
		m.start()
	}
	w.oracle.observeHeal()
}
